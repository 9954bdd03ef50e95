package adminjson

// Cluster is the cluster as one node sees it.
type Cluster struct {
	Cluster string          `json:"cluster"`
	Node    string          `json:"node"`   // the node that answered
	Leader  string          `json:"leader"` // "" = none known
	Members []Member        `json:"members"`
	Removed []RemovedMember `json:"removed"`
}

// Member is a node. Values that only the node itself knows are null if it does not answer.
type Member struct {
	ID        string  `json:"id"`
	Role      string  `json:"role"` // leader, follower or learner
	Voter     bool    `json:"voter"`
	Peer      string  `json:"peer"`
	Client    string  `json:"client"`
	Disk      string  `json:"disk"`
	Changed   string  `json:"changed"`
	Error     string  `json:"error"` // why values are missing
	Leader    *string `json:"leader"`
	Term      *uint64 `json:"term"`
	Applied   *uint64 `json:"applied"`
	Last      *uint64 `json:"last"`
	Lag       *uint64 `json:"lag"`
	Contact   *int64  `json:"last_contact_ms"` // null = no contact, or unknown
	Version   *string `json:"version"`
	PID       *int    `json:"pid"`
	CertUntil *string `json:"cert_not_after"`
	DiskFree  *uint64 `json:"disk_free_bytes"`
	DiskTotal *uint64 `json:"disk_total_bytes"`
	DiskGuard *uint64 `json:"disk_guard_bytes"`

	ToFetch      *int    `json:"to_fetch_segments"`
	ToFetchBytes *uint64 `json:"to_fetch_bytes"`
	Clock        *int64  `json:"clock_ahead_ms"` // ahead of log time; negative = behind

	ClusterVersion    *uint8 `json:"cluster_version"`
	ClusterVersionMax *uint8 `json:"cluster_version_max"`
}

// RemovedMember is a node whose id is never used again.
type RemovedMember struct {
	ID      string `json:"id"`
	Removed string `json:"removed"` // log time
}

// Connection is a client's connection to a node.
type Connection struct {
	Identity    string `json:"identity"`
	Serial      string `json:"serial"`
	Node        string `json:"node"`
	RemoteAddr  string `json:"remote_addr"`
	Version     string `json:"version"`
	Group       string `json:"group"`
	PostQuantum bool   `json:"post_quantum"`
	Resumed     bool   `json:"resumed"`
	Connected   string `json:"connected"`
	Expires     string `json:"expires"`
}
