package protocol

// ReadRequest is a request that a node answers only after it has applied an index.
type ReadRequest interface {
	// AfterIndex returns that index, AfterLinearizable, or 0 for none.
	AfterIndex() uint64
}

// ChangeRequest is an administrative request.
type ChangeRequest interface {
	// AuditDetail returns the target and the parameters of the request, for the audit log.
	AuditDetail() (resource, detail string)
}
