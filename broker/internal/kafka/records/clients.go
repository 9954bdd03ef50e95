package records

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// The version of Fetch does not say how well a client follows a preferred read replica. docs/internals/kafka.md has
// what each one does.

// ignoresErrors reports whether a client may be KafkaJS, which leaves a replica only for another redirect. It has
// neither a name nor a later version of Fetch.
func ignoresErrors(software *api.Software, fetchVersion int16) bool {
	return software.Name == "" && fetchVersion == rackVersion
}

// maySpread reports whether a client can be sent to a follower although it has not asked for that.
func maySpread(software *api.Software) bool {
	// Among those without a name, aiokafka ignores the redirect, and KafkaJS and franz-go 1.20 stay at a dead node.
	if software.Name != "kgo" {
		return software.Name != ""
	}

	// So does franz-go before 1.22.4. It does not know its version in every build.
	var major, minor, patch int
	_, err := fmt.Sscanf(software.Version, "v%d.%d.%d", &major, &minor, &patch)
	return err != nil || slices.Compare([]int{major, minor, patch}, []int{1, 22, 4}) >= 0
}
