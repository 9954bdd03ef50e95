package integration

import (
	"encoding/base64"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestHTTPSSnapshotOfAnEncryptedNodeNeedsAChoice(t *testing.T) {
	suite.Need(t, suite.Check)
	keys := new(keyring.Ring)
	_, err := keys.Set([]byte(base64.StdEncoding.EncodeToString([]byte("0123456789abcdefghijklmnopqrstuv"))))
	wantError(t, err, nil)
	secret, err := age.GenerateHybridIdentity()
	wantError(t, err, nil)

	n := brokertest.Start(t, brokertest.Options{AllPorts: true, Change: func(o *node.Options) { o.Storage.Keys = keys }})
	h := webtest.Dial(t, n, "root")
	h.Do("POST", "/v1/snapshots", "").Want(400, "recipient=KEY", "allow_plaintext")
	h.Do("POST", "/v1/snapshots?recipient=nonsense", "").Want(400, "recipients")

	plain := h.Do("POST", "/v1/snapshots?allow_plaintext", "").Want(200).Body
	_, err = snapshot.NewReader(strings.NewReader(plain))
	wantError(t, err, nil)

	encrypted := h.Do("POST", "/v1/snapshots?recipient="+secret.Recipient().String(), "").Want(200).Body
	object, err := archive.OpenSnapshot(strings.NewReader(encrypted), nil)
	wantError(t, err, nil)
	decrypted, err := object.Decrypt(archive.Keys{secret})
	wantError(t, err, nil)
	_, err = snapshot.NewReader(decrypted)
	wantError(t, err, nil)
}
