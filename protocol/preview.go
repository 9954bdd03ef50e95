package protocol

// Kinds of messages in this file.
const (
	KindTopicPreview Kind = 108 // response: KindTopicLoss
	KindTopicLoss    Kind = 109
	KindGroupPreview Kind = 125 // response: KindTopicLoss
)

var previewKinds = []kindInfo{
	requestOf[TopicPreview]("TOPIC_PREVIEW"),
	answerOf[TopicLoss]("TOPIC_LOSS"),
	requestOf[GroupPreview]("GROUP_PREVIEW"),
}

// TopicPreview reports what TOPIC_DELETE would delete, using a linearizable read. It requires `manage`, and fails with
// `conflict` if the topic is protected.
type TopicPreview struct {
	Name  string `json:"name" max:"255"`
	Purge bool   `json:"purge"` // Preview a TOPIC_PURGE of all records instead.

	// Preview a TOPIC_ALTER with `spec` and `reset` instead. If it deletes nothing sooner, the response has no lines.
	Alter bool `json:"alter"`

	Spec  TopicSpec `json:"spec"`
	Reset []string  `json:"reset" max:"64,64"`

	Detach string `json:"detach" max:"255"` // Preview a TOPIC_DETACH of this group instead.
}

func (*TopicPreview) Kind() Kind { return KindTopicPreview }

// AfterIndex makes a node catch up first. One that is behind would report too few records.
func (*TopicPreview) AfterIndex() uint64 { return AfterLinearizable }

// GroupPreview reports what queues would delete after GROUP_DELETE, using a linearizable read. It requires `describe`,
// `consume` or `manage` on the group, or `admin`. The response omits queues that the caller may not see. Settings that
// require a later cluster version fail with `conflict`.
type GroupPreview struct {
	Name string `json:"name" max:"255"`

	Create bool      `json:"create"` // Only validate `spec` for a GROUP_CREATE. The response is empty.
	Alter  bool      `json:"alter"`  // Preview a GROUP_ALTER with `spec` and `reset` instead.
	Spec   GroupSpec `json:"spec"`
	Reset  []string  `json:"reset" max:"64,64"`
}

func (*GroupPreview) Kind() Kind { return KindGroupPreview }

// AfterIndex makes a node catch up first, as for TopicPreview.
func (*GroupPreview) AfterIndex() uint64 { return AfterLinearizable }

// TopicLoss reports which records a change to a topic or group would delete.
type TopicLoss struct {
	// Send it with the removal or purge to protect a newer topic with the same name. It is 0 for a group.
	Incarnation uint64 `json:"incarnation"`

	// A human-readable summary of the records, the groups that have not finished them, and what the archive could restore.
	// The wording may change.
	Lines []string `json:"lines"`

	Restored bool `json:"restored,omitzero"` // The topic was created by a restore, which may have changed its settings.

	Deletes bool `json:"deletes,omitzero"` // The change may delete stored records immediately.

	// An opaque token. A purge that carries it stops at the end offsets of this preview. Any other change fails with
	// `conflict` if it would delete more than previewed. Brokers before 0.4.0 send none.
	Confirm string `json:"confirm,omitzero"`
}

func (*TopicLoss) Kind() Kind { return KindTopicLoss }
