package protocol

// TroubleKind names a group health issue. The web UI, CLI, API and metrics all use these values. Later releases may add
// more.
type TroubleKind string

// Group health issues. docs/guides/work-queues.md explains when each begins and ends.
const (
	TroubleLosingJobs    TroubleKind = "losing jobs"
	TroubleFailing       TroubleKind = "failing"
	TroubleStalled       TroubleKind = "stalled"
	TroubleNoWorker      TroubleKind = "without a worker"
	TroubleNoDeadLetters TroubleKind = "cannot write dead letters"
	TroubleDeadJobs      TroubleKind = "dead jobs"
)

// TroubleKinds returns all kinds, the most urgent first.
func TroubleKinds() []TroubleKind {
	return []TroubleKind{TroubleLosingJobs, TroubleFailing, TroubleStalled, TroubleNoWorker, TroubleNoDeadLetters,
		TroubleDeadJobs}
}

// GroupTrouble is one health issue of a group.
type GroupTrouble struct {
	Kind TroubleKind `json:"kind" doc:"The kind of issue, such as failing. Later releases may add kinds."`
	Jobs uint64      `json:"jobs" doc:"The number of records currently affected, or 0 if unknown."`
	Text string      `json:"text" doc:"A human-readable description."`
	Next string      `json:"next" doc:"A human-readable remedy."`
}
