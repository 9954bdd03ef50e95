package protocol

// Kinds of messages in this file.
const (
	KindTopicCheck  Kind = 105 // response: KindOK
	KindPolicyCheck Kind = 106 // response: KindOK
)

var checkKinds = []kindInfo{
	requestOf[TopicCheck]("TOPIC_CHECK"),
	requestOf[PolicyCheck]("POLICY_CHECK"),
}

// TopicCheck is a dry run of TOPIC_CREATE, or of TOPIC_ALTER if the topic exists. It requires any permission on the
// topic, or `admin`.
type TopicCheck struct {
	Name  string    `json:"name" max:"255"`
	Spec  TopicSpec `json:"spec"`
	Reset []string  `json:"reset" max:"64,64"` // As in TOPIC_ALTER.

	// The number of topics that the caller will create first. They count toward the limits.
	EarlierTopics uint32 `json:"earlier_topics"`

	EarlierPartitions uint32 `json:"earlier_partitions"` // The number of partitions in those topics.
}

func (*TopicCheck) Kind() Kind { return KindTopicCheck }

// PolicyCheck is a dry run of POLICY_APPLY. It requires `admin`.
type PolicyCheck PolicyApply

func (*PolicyCheck) Kind() Kind { return KindPolicyCheck }
