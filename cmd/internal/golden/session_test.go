package golden

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

// step is a line of a recorded session: what a client has sent to the node of alone.tar.gz, and
// what it needs of the answers.
type step struct {
	Send    []byte `json:"send"`
	Answers any    `json:"answers"`
}

// port is one of the three protocols.
type port struct {
	address func(*site) string
	alpn    []string
	decode  func(t *testing.T, request, answers []byte) []any // it fails the test if the request was refused
}

var (
	native = port{func(g *site) string { return g.Addr }, []string{identity.ALPNClient}, decodeFrames}
	https  = port{func(g *site) string { return g.HTTPSAddr() }, nil, decodeHTTP}
	kafka  = port{func(g *site) string { return g.KafkaAddr() }, nil, decodeKafka}
)

// session is a connection that remembers what was sent.
type session struct {
	*site
	conn *tls.Conn
	sent [][]byte

	mu       sync.Mutex
	received bytes.Buffer // Guarded by mu.
}

// open starts the node beside a file. In a variant, all that a client must not rely on is different.
func (p port) open(t *testing.T, file string, variant bool) *session {
	time.Sleep(time.Until(readAt))
	s := &session{site: start(t, golden.Unpack(t, filepath.Join(filepath.Dir(file), "alone.tar.gz")), 0,
		func(o *node.Options) { o.Version = fmt.Sprint(variant) })}
	time.Sleep(time.Until(readAt.Add(time.Minute)))
	if variant {
		s.do(state.Encode(&state.Trim{})) // for the index
		time.Sleep(1234 * time.Millisecond)
	}

	s.conn = tls.Client(must(s.Cluster.DialContext(t.Context(), "tcp", p.address(s.site))),
		s.PKI.ClientConfig(s.PKI.Client("golden"), p.alpn...))
	t.Cleanup(func() { s.conn.Close() })

	accept(t, s.conn.Handshake())
	return s
}

// Write takes answers.
func (s *session) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received.Write(b)
}

// send returns all that the node sends until it is idle.
func (s *session) send(request []byte) []byte {
	s.sent = append(s.sent, request)
	if len(s.sent) == 1 {
		go io.Copy(s, s.conn)
	}
	_, err := s.conn.Write(request)
	accept(s.t, err)
	time.Sleep(50 * time.Millisecond)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.received.Next(s.received.Len()))
}

// write records a client. It plays the requests twice, and keeps of the answers what was the same.
func (p port) write(t *testing.T, file string, record func(*session)) {
	var steps []step
	synctest.Test(t, func(t *testing.T) {
		s := p.open(t, file, false)
		record(s)
		for _, request := range s.sent {
			steps = append(steps, step{Send: request})
		}
	})

	for _, variant := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := p.open(t, file, variant)
			for i := range steps {
				got := jsonTree(p.decode(t, steps[i].Send, s.send(steps[i].Send)))
				if variant {
					got = common(got, steps[i].Answers)
				}
				steps[i].Answers = got
			}
		})
	}

	var text []byte
	for _, s := range steps {
		text = append(append(text, must(json.Marshal(s))...), '\n')
	}
	save(filepath.Dir(file), filepath.Base(file), text)
}

func (p port) check(t *testing.T, file string) {
	s := p.open(t, file, false)
	for line := range bytes.Lines(read(file)) {
		var want step
		check(json.Unmarshal(line, &want))
		got := jsonTree(p.decode(t, want.Send, s.send(want.Send)))
		compare(t, fmt.Sprint("line ", len(s.sent)), want.Answers, got)
	}
}

// wildcard stands for any value of the same type.
func wildcard(v any) string { return fmt.Sprintf("* %T", v) }

// common returns tree a, with wildcards for the values that differ in b.
func common(a, b any) any {
	switch a := a.(type) {
	case []any:
		list, _ := b.([]any)
		for i := range a {
			var other any
			if i < len(list) {
				other = list[i]
			}
			a[i] = common(a[i], other)
		}
	case map[string]any:
		fields, _ := b.(map[string]any)
		for key := range a {
			a[key] = common(a[key], fields[key])
		}
	default:
		if a != b {
			return wildcard(a)
		}
	}
	return a
}

// compare allows what old clients ignore: more keys in a map, and more elements at the end of an array.
func compare(t *testing.T, where string, want, got any) {
	t.Helper()
	list, isList := got.([]any)
	fields, isMap := got.(map[string]any)
	switch want := want.(type) {
	case []any:
		if isList && len(list) >= len(want) {
			for i := range want {
				compare(t, fmt.Sprintf("%s[%d]", where, i), want[i], list[i])
			}
			return
		}
	case map[string]any:
		if isMap {
			for key := range want {
				compare(t, where+"."+key, want[key], fields[key])
			}
			return
		}
	default:
		if want == got || want == wildcard(got) {
			return
		}
	}

	t.Errorf("%s is %.500s, was %.500s", where, fmt.Sprint(got), fmt.Sprint(want))
}

// jsonTree returns a value as it is read from a golden file.
func jsonTree(v any) (tree any) {
	check(json.Unmarshal(must(json.Marshal(v)), &tree))
	return tree
}

func TestMain(m *testing.M) {
	time.Local = time.UTC // msgpack returns local times
	m.Run()
}

// frameTree decodes a frame without package protocol.
func frameTree(body []byte) (tree any) {
	check(msgpack.Unmarshal(body, &tree))
	return jsonTree(tree)
}

func decodeFrames(t *testing.T, _, answers []byte) []any {
	trees := []any{}
	for len(answers) > 0 {
		end := 4 + binary.BigEndian.Uint32(answers)
		tree := frameTree(answers[4:end]).([]any)
		switch protocol.Kind(tree[0].(float64)) {
		case protocol.KindError, protocol.KindRefused:
			t.Fatalf("a request is refused: %v", tree)
		case protocol.KindWelcome: // its limits may change
			trees = append(trees, append(tree[:3:3], common(tree[3:], nil).([]any)...))
		case protocol.KindPing:
		default:
			trees = append(trees, tree)
		}

		answers = answers[end:]
	}

	return trees
}

func decodeHTTP(t *testing.T, request, answer []byte) []any {
	r, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(answer)), nil)
	if err != nil || r.StatusCode >= 300 {
		t.Fatalf("%s\nis answered with\n%s", request, answer)
	}
	trees := []any{r.StatusCode, r.Header.Get("Content-Type")}
	for d := json.NewDecoder(r.Body); d.More(); {
		var tree any
		accept(t, d.Decode(&tree))
		trees = append(trees, tree)
	}
	return trees
}

func decodeKafka(t *testing.T, request, answer []byte) []any {
	r := kmsg.ResponseForKey(int16(binary.BigEndian.Uint16(request[4:])))
	r.SetVersion(int16(binary.BigEndian.Uint16(request[6:])))
	header := 8 // length and correlation ID
	if r.IsFlexible() {
		header++
	}
	err := r.ReadFrom(answer[min(header, len(answer)):])
	if text := must(json.Marshal(r)); err != nil || regexp.MustCompile(`"ErrorCode":[^0]`).Match(text) {
		t.Fatalf("%T: %s, %v", r, text, err)
	}
	return []any{r}
}
