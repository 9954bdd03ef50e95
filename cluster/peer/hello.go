package peer

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// RefusedError says why there is no link. It came from this node or from the other one.
type RefusedError struct {
	Code protocol.Code
	Text string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("peer link refused (%s): %s", e.Code, e.Text)
}

// IsEmpty says whether a node has started without a log, and knows no cluster yet.
func IsEmpty(h *protocol.PeerHello) bool { return h.Start.Last == 0 && h.Cluster == "" }

// readHello reads the first frame of an accepted link.
func readHello(t *tls.Conn) (*protocol.PeerHello, uint64, error) {
	id, m, err := readFirst(t)
	if err != nil {
		return nil, 0, &RefusedError{protocol.CodeMalformed,
			fmt.Sprintf("the first frame must be PEER_HELLO, within %v: %v", helloTimeout, err)}
	}
	h, ok := m.(*protocol.PeerHello)
	if !ok {
		return nil, 0, &RefusedError{protocol.CodeMalformed, fmt.Sprintf("the first frame must be PEER_HELLO, not %v",
			m.Kind())}
	}
	return h, id, nil
}

// ErrRefusedInTLS says that another node does not take this node's certificate. TLS does not say why.
var ErrRefusedInTLS = errors.New("the other node refuses this node's certificate; it has expired or is revoked, " +
	"or that node does not know its authority: its log says which")

// ErrRemoved says that the other node has refused this one, because this one was removed from the cluster.
var ErrRemoved = errors.New("this node was removed")

// refusedInTLS explains the alert of a node that refused this one's certificate.
func refusedInTLS(err error) error {
	if o, ok := errors.AsType[*net.OpError](err); !ok || o.Op != "remote error" {
		return err
	}
	return fmt.Errorf("%w: %w", ErrRefusedInTLS, err)
}

// readWelcome reads the answer to PEER_HELLO.
func readWelcome(t *tls.Conn) (*protocol.PeerWelcome, error) {
	_, m, err := readFirst(t)
	if err != nil {
		return nil, err
	}

	switch m := m.(type) {
	case *protocol.PeerWelcome:
		if format.PeerLink.Choose(m.Version) == 0 {
			return nil, &RefusedError{protocol.CodeUnsupported,
				fmt.Sprintf("the node chose version %d of the peer protocol, but this one speaks %d", m.Version,
					format.PeerLink.Newest())}
		}
		return m, nil
	case *protocol.Refused:
		if m.Code == protocol.CodeRemoved {
			return nil, fmt.Errorf("%w: %w", ErrRemoved, &RefusedError{m.Code, m.Text})
		}
		return nil, &RefusedError{m.Code, m.Text}
	}

	return nil, &RefusedError{protocol.CodeMalformed, fmt.Sprintf("the response to PEER_HELLO was %v", m.Kind())}
}

// readFirst reads the one frame that precedes the link's own protocol. No later bytes may have arrived yet: they would
// be lost in the reader.
func readFirst(t *tls.Conn) (uint64, protocol.Message, error) {
	t.SetReadDeadline(time.Now().Add(helloTimeout))
	defer t.SetReadDeadline(time.Time{})

	frames := protocol.NewFrameReader(t, protocol.HelloBytesMax)
	body, err := frames.Next()
	if err != nil {
		return 0, nil, err
	}

	id, m, err := protocol.Decode(body)
	if err == nil && frames.Buffered() > 0 {
		err = errors.New("more bytes arrived before the response to it")
	}
	return id, m, err
}

// writeFrame sends one frame within the timeout of the hello.
func writeFrame(t *tls.Conn, frame []byte) error {
	t.SetWriteDeadline(time.Now().Add(helloTimeout))
	defer t.SetWriteDeadline(time.Time{})
	_, err := t.Write(frame)
	return err
}

// check validates the PEER_HELLO of an accepted link.
func (l *Links) check(peer *identity.Peer, h *protocol.PeerHello) error {
	if format.PeerLink.Choose(h.Versions...) == 0 {
		return &RefusedError{protocol.CodeUnsupported,
			fmt.Sprintf("this node speaks version %d of the peer protocol, but the other offers %v", format.PeerLink.Newest(),
				h.Versions)}
	}

	if err := l.checkNode(peer, h); err != nil {
		return err
	}
	if l.options.Handlers[Key{h.Group, h.Purpose}] == nil {
		return &RefusedError{protocol.CodeUnsupported, fmt.Sprintf("this node serves no %v of group %q", h.Purpose,
			h.Group)}
	}
	return nil
}

// checkNode checks the other node's hello against its certificate, this cluster and its members. Both ends call it.
func (l *Links) checkNode(peer *identity.Peer, h *protocol.PeerHello) error {
	o := &l.options
	switch {
	case h.From == "" || h.From != peer.Node:
		return &RefusedError{protocol.CodeWrongNode,
			fmt.Sprintf("the certificate belongs to node %q, but the node calls itself %q; check its node.id",
				peer.Node, h.From)}
	case h.Purpose == protocol.PeerFence: // between two clusters, which may use the same names
		return nil
	case h.From == o.Node:
		return &RefusedError{protocol.CodeWrongNode,
			fmt.Sprintf("node %q is this node: two have the same id, or it dialed itself", h.From)}
	case h.To != o.Node:
		return &RefusedError{protocol.CodeWrongNode, fmt.Sprintf(
			"this is node %q, but node %q was dialed; check the addresses in cluster.join", o.Node, h.To)}
	}

	if own := o.Cluster(); own != "" && h.Cluster != "" && own != h.Cluster {
		return &RefusedError{protocol.CodeWrongCluster, fmt.Sprintf(
			"node %s belongs to cluster %s, but this node to cluster %s", h.From, h.Cluster, own)}
	}
	return l.checkMember(h)
}

// checkMember asks the owner whether a node is a member.
func (l *Links) checkMember(h *protocol.PeerHello) error {
	err := l.options.Member(h)
	if err == nil {
		return nil
	}
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		return refused
	}
	return &RefusedError{protocol.CodeNotMember, err.Error()}
}

// refuse tells the other node why, and logs it.
func (l *Links) refuse(t *tls.Conn, peer *identity.Peer, err error) error {
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok {
		refused = &RefusedError{protocol.CodeInternal, "the log of the refusing node has the reason"}
	}

	l.metrics.refused(refused.Code.String())
	l.log.Warn("peer refused", "peer", peer.Node, "remote", t.RemoteAddr().String(), "code", refused.Code.String(),
		"error", err, "do", "if it is one of your nodes, look up the code in docs/reference/errors.md")
	list := append([]any{"port", "peer", "remote", t.RemoteAddr().String()}, peer.Who()...)
	l.options.Audit.Info("refused", append(list, "code", refused.Code.String(), "reason", err)...)
	m := protocol.Refused{Code: refused.Code, Text: refused.Text, Identity: string(peer.Principal)}

	// Closing with unread input could reset the connection before the other node has read the refusal. So only the sending
	// side is closed, and the input is drained.
	t.SetDeadline(time.Now().Add(refuseTimeout))
	t.Write(protocol.AppendFrame(nil, &m, 0))
	t.CloseWrite()
	identity.Drain(t)
	return err
}

func (l *Links) welcomeMessage(version uint64) *protocol.PeerWelcome {
	o := &l.options
	return &protocol.PeerWelcome{Version: version, Cluster: o.Cluster(), Node: o.Node, Disk: o.Disk,
		Software: o.Software, Client: o.Client, VersionMax: o.VersionMax, Bootstrap: o.Bootstrap(),
		EncryptionKey: o.EncryptionKey, Start: o.Start}
}
