package records

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// The version of Fetch does not say how well a client follows a preferred read replica. docs/internals/kafka.md has
// what each one does.

// ignoresErrors reports whether a client leaves a replica only for a redirect without an error. That is kafka-python 3,
// and KafkaJS, which has neither a name nor a later version of Fetch.
func ignoresErrors(software *api.Software, fetchVersion int16) bool {
	return software.Name == "kafka-python" || software.Name == "" && fetchVersion == rackVersion
}

// maySpread reports whether a client is known to do well at a follower, so that it can be sent there without having
// asked. Many others ignore the redirect, forget it at once, or wait for a node that has died.
func maySpread(software *api.Software) bool {
	switch name := software.Name; {
	case name == api.JavaClient && confluentBuild.MatchString(software.Version):
		return !isOlder(software.Version, 7, 4, 0)
	case name == api.JavaClient:
		return !isOlder(software.Version, 3, 3, 2) // Older ones stop reading a partition if its replica dies (KAFKA-14379).
	case name == "kgo":
		return !isOlder(software.Version, 1, 22, 4)
	case strings.Contains(name, "rdkafka"), strings.HasPrefix(name, "confluent-kafka-"):
		return !isOlder(software.Version, 2, 1, 0)
	}
	return false
}

// confluentBuild matches the versions of Confluent's builds of the Java client. Their 7.4 is Kafka's 3.4.
var confluentBuild = regexp.MustCompile(`-(ccs|ce)$`)

// lastVersion finds the last version in a text. The libraries around librdkafka give their own one first.
var lastVersion = regexp.MustCompile(`^(?:.*[^0-9.])?([0-9]+\.[0-9]+\.[0-9]+)`)

// isOlder compares a client's version with major, minor and patch. Some builds do not know theirs, and count as new.
func isOlder(text string, than ...int) bool {
	match := lastVersion.FindStringSubmatch(text)
	if match == nil {
		return false
	}

	var major, minor, patch int
	_, err := fmt.Sscanf(match[1], "%d.%d.%d", &major, &minor, &patch)
	return err == nil && slices.Compare([]int{major, minor, patch}, than) < 0
}
