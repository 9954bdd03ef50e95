package records

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Request headers that describe a record, in the spelling of package http.
const (
	headerPrefix    = "Waxwing-"
	headerKey       = "Waxwing-Key"
	headerKeyBase64 = "Waxwing-Key-Base64"
	headerHeaders   = "Waxwing-Headers"
	headerOneHeader = "Waxwing-Header-" // followed by the name of a record header
	headerEventTime = "Waxwing-Event-Time"
	headerTTL       = "Waxwing-Ttl"
	headerPartition = "Waxwing-Partition"
)

// contentType names the record header that holds the media type of the body.
const contentType = "content-type"

// single is the only record of a request.
type single struct {
	batch.Record
	partition  int64 // -1 leaves the choice to the key
	headersMax int
}

func (p *publication) publishSingle(w http.ResponseWriter, media string) error {
	s, err := p.readSingle(media)
	if err != nil {
		return err
	}
	c, err := p.storeOne(&s.Record, s.partition)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", api.MediaJSON)
	ack := newAckEncoder(string(p.name), c.stored).append(nil, 0, c.batches[0].Partition, c.stored.Offsets[0])
	_, err = w.Write(append(ack, '\n'))
	return err
}

func (p *publication) storeOne(r *batch.Record, partition int64) (*chunk, error) {
	c, err := p.store(1, 0, func(c *chunk) { c.add(0, r, partition) })
	if fail := c.entries[0].fail; fail != nil {
		return nil, fail
	}
	return c, err
}

// Publish stores one record for a call that has the right to publish, and returns its position. It waits until this
// node can serve the record, unless the node is far behind.
//
// Unless nonce is empty, a repeat with the same nonce and the same record stores nothing again.
func Publish(r *api.Request, name topic.Name, record *batch.Record, nonce string) (partition uint32, offset int64,
	err error) {
	p := &publication{Request: r, caller: r.Session.Caller(), name: name}
	if nonce != "" {
		p.digest = idempotency.PublishDigest(string(name), -1, batch.AppendRecord(nil, record))
		p.key = fmt.Sprintf("%.32s %x", nonce, p.digest)
	}
	if err := p.resolve(); err != nil {
		return 0, 0, rejected(err)
	}
	c, err := p.storeOne(record, -1)
	if err != nil {
		return 0, 0, rejected(err)
	}
	_ = p.caller.After(c.stored.Applied) // the record is stored in any case
	return c.batches[0].Partition, c.stored.Offsets[0], nil
}

// readSingle builds the record from the body and the request headers, and then resolves the topic.
func (p *publication) readSingle(media string) (*single, error) {
	most := p.caller.Limits.RecordBytes
	if media == mediaCloudEvent {
		most *= 2 // the data may be in base64, which is longer
	}

	body, err := p.ReadBody(most)
	if err != nil {
		return nil, err
	}

	s := &single{partition: -1, headersMax: p.caller.Limits.Headers()}
	if err := cmp.Or(s.setContent(p.Header, media, body), s.setFields(p.Header)); err != nil {
		return nil, badRecord(p.caller, err)
	}
	if s.Body == nil { // nil would be a tombstone, and an empty body must not delete a key
		s.Body = []byte{}
	}
	if p.key != "" {
		p.digest = idempotency.PublishDigest(string(p.name), s.partition, batch.AppendRecord(nil, &s.Record))
	}
	return s, p.resolve()
}

func (s *single) setContent(h http.Header, media string, body []byte) error {
	if media == mediaCloudEvent {
		return guard.Decode(guard.JSON, func() error { return s.setStructuredEvent(body) })
	}
	s.Body = body
	if media != "" {
		s.addHeader(contentType, h.Get("Content-Type"))
	}
	if isBinaryEvent(h) {
		return s.setBinaryEvent(h)
	}
	return nil
}

func (s *single) addHeader(name, value string) {
	s.Headers = append(s.Headers, batch.Header{Name: name, Value: []byte(value)})
}

// setFields reads the request headers that begin with Waxwing-.
func (s *single) setFields(h http.Header) error {
	for _, name := range namesWithPrefix(h, headerPrefix) {
		for _, value := range h[name] {
			if err := s.setField(name, value); err != nil {
				return fmt.Errorf("request header %.64s: %w", name, err)
			}
		}
	}
	return nil
}

func (s *single) setField(name, value string) (err error) {
	switch name {
	case headerKey:
		s.Key = []byte(value)
	case headerKeyBase64:
		s.Key, err = base64.StdEncoding.DecodeString(value)
	case headerEventTime:
		s.EventTime, err = recordjson.ParseEventTime(value)
	case headerTTL:
		s.TTL, err = recordjson.ParseTTL(value)
	case headerPartition:
		if s.partition, err = strconv.ParseInt(value, 10, 32); err != nil || s.partition < 0 {
			return errors.New("partitions are numbered from 0")
		}
	case headerHeaders:
		var headers batch.Headers
		headers, err = recordjson.ParseHeaders(value, s.headersMax)
		s.Headers = append(s.Headers, headers...)
	default:
		own, ok := strings.CutPrefix(name, headerOneHeader)
		if !ok {
			return errors.New("it is unknown; a header of the record is " + headerOneHeader + "NAME")
		}
		s.addHeader(strings.ToLower(own), value)
	}
	return err
}

// namesWithPrefix returns the names of the request headers with a prefix. They are sorted, so that a repeated request
// makes the same record.
func namesWithPrefix(h http.Header, prefix string) (names []string) {
	for name := range h {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
