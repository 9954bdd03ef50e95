package protocol

// Kinds of messages in this file.
const (
	KindTopicPreview Kind = 108 // answered by KindTopicLoss
	KindTopicLoss    Kind = 109
)

var previewKinds = []kindInfo{
	requestOf[TopicPreview]("TOPIC_PREVIEW"),
	answerOf[TopicLoss]("TOPIC_LOSS"),
}

// TopicPreview asks what TopicDelete would delete, or with Purge what a TopicPurge of all records would. It changes
// nothing.
type TopicPreview struct {
	Name  string `json:"name" max:"255"`
	Purge bool   `json:"purge"`

	// Alter asks about a TopicAlter with Spec and Reset instead. If that deletes nothing sooner, the answer has no lines.
	Alter bool      `json:"alter"`
	Spec  TopicSpec `json:"spec"`
	Reset []string  `json:"reset" max:"64,64"`
}

func (*TopicPreview) Kind() Kind { return KindTopicPreview }

// AfterIndex makes a node catch up first. One that is behind would report too few records.
func (*TopicPreview) AfterIndex() uint64 { return AfterLinearizable }

// TopicLoss says what a removal, a purge or a shorter retention would delete.
type TopicLoss struct {
	// Incarnation tells the topic apart from a later one with the same name.
	Incarnation uint64 `json:"incarnation"`

	// Lines say how many records go, which groups have not finished them, and whether the archive could bring them
	// back. They are for people, and their words may change.
	Lines []string `json:"lines"`

	// Restored says that a restore has made the topic, and may have given it other settings than it had before.
	Restored bool `json:"restored,omitzero"`
}

func (*TopicLoss) Kind() Kind { return KindTopicLoss }
