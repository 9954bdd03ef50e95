package kafka_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
)

func TestProtectionHoldsInEveryProtocol(t *testing.T) {
	const path, advice = "/v1/topics/orders", "waxwing topic unprotect orders"

	withTierSite(t, func(t *testing.T, s *tierSite) {
		s.https.Do("PUT", path, `{"protected":true,"max_age":"1d"}`).Want(200)
		valueOf(s.native.Publish(t.Context(), s.topic, client.Record{}))

		s.says(s.native.Topics().Delete(t.Context(), s.topic), advice)
		s.https.Do("DELETE", path, "").Want(409, advice)
		s.https.Do("POST", path+"/purge", "").Want(409, advice)
		s.https.Do("PATCH", path, `{"protected":null}`).Want(409, advice)

		dryRun := console{k: s.k, topic: s.topic, validate: true}
		for request, code := range map[string]int16{
			"DeleteTopics":            s.remove(),
			"AlterConfigs":            s.replace("cleanup.policy=compact"),
			"IncrementalAlterConfigs": s.alter("retention.ms=5"),
			"validation":              dryRun.alter("retention.ms=5"),
		} {
			if code != api.PolicyViolation {
				t.Errorf("%s: code %d, want POLICY_VIOLATION", request, code)
			}
		}

		purged := s.deleteRecords(1)
		if want := fmt.Sprintf("[[%d -1]]", api.PolicyViolation); purged != want {
			t.Errorf("DeleteRecords: got %s, want %s", purged, want)
		}

		// Harmless requests that do not know the setting succeed, and leave it on.
		s.https.Do("PUT", path, `{"max_age":"1d"}`).Want(200)
		s.replace("")
		s.https.Do("GET", path, "").Want(200, `"max_age":"0s"`, `"protected":true`, `"records":1`)

		s.https.Do("POST", path+"/unprotect", "").Want(200, `"protected":false`)
		s.https.Do("DELETE", path, "").Want(200)
	})
}
