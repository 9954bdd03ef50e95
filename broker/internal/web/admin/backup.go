package admin

import (
	"net/http"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	mediaBytes      = "application/octet-stream"
	backupPartBytes = 512 << 10
)

// A backup is a POST, because it seals the active segment: other websites must not be able to start one.
func backupCalls() []api.Call {
	return []api.Call{{Name: "saveSnapshot", Method: "POST", Keeps: apierror.KeepsChange, Path: "/v1/snapshots",
		Right: "backup", Handle: saveSnapshot,
		Params: []api.Param{
			{Name: "recipient", NotEmpty: true, Doc: "Encrypt the backup for these age public keys, separated by commas."},
			{Name: "allow_plaintext", Type: api.Boolean, Doc: "Allow an unencrypted backup of a node that uses " +
				"encryption at rest."},
			{Name: "without_tier", Type: api.Boolean, Doc: "Allow a backup that omits records that are only " +
				"in tiered storage."}},
		Summary: "Download a backup, for waxwing snapshot restore", Answer: api.Content{mediaBytes: nil}}}
}

func saveSnapshot(w http.ResponseWriter, r *api.Request) error {
	request, err := snapshotRequest(r)
	if err != nil {
		return err
	}

	// Open and close with the session's context: the snapshot must be closed even if the request is cancelled.
	connection := r.Session.Context()
	opened, err := mux.Call[*protocol.Snapshot](connection, r.Session, request)
	if err != nil {
		return err
	}
	if err = copySnapshot(w, r, opened.Token); err != nil {
		r.Session.Send(connection, &protocol.SnapshotClose{Token: opened.Token})
	}
	return err
}

func snapshotRequest(r *api.Request) (*protocol.SnapshotOpen, error) {
	withoutTier, err := r.Bool("without_tier")
	if err != nil {
		return nil, err
	}
	allowPlaintext, err := r.Bool("allow_plaintext")
	if err != nil {
		return nil, err
	}

	request := &protocol.SnapshotOpen{WithoutTier: withoutTier, AllowPlaintext: allowPlaintext}
	for _, list := range r.URL.Query()["recipient"] {
		request.Recipients = append(request.Recipients, strings.Split(list, ",")...)
	}
	return request, nil
}

func copySnapshot(w http.ResponseWriter, r *api.Request, snapshot uint64) error {
	w.Header().Set("Content-Type", mediaBytes)
	m := &protocol.SnapshotRead{Token: snapshot, Max: backupPartBytes}
	for {
		part, err := mux.Call[*protocol.SnapshotData](r.Context(), r.Session, m)
		if err != nil {
			return err
		}
		if _, err := w.Write(part.Data); err != nil || part.Last {
			return err
		}
		m.Offset += uint64(len(part.Data))
	}
}
