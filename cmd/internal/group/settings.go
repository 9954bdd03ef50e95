package group

// usage has the help text of each setting of a group.
var usage = map[string]string{
	"topics":         "topic or `pattern` that the group consumes; repeatable",
	"ack_wait":       "`time` that a member has to acknowledge a record before it is redelivered (default 30s)",
	"max_deliver":    "mark a record as dead after `N` deliveries (see 'waxwing dlq'); 0 means no limit",
	"backoff":        "`delays` before each retry; the last one repeats; 0s means no delay (default 1s,5s,30s,1m)",
	"max_in_flight":  "at most `N` unacknowledged records in the whole group; 0 means no limit",
	"order":          "`none|key`; with key, records with the same key are delivered one at a time and in order",
	"dead_letter":    "dead-letter `topic` for copies of dead records, created if missing; '' leaves them in place",
	"filter_headers": "deliver only records with the header `NAME=VALUE`; repeatable",
	"ranks":          "topic or `pattern` to prioritize; repeatable, highest priority first; '' removes all priorities",
}
