package records

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// Both modes of the CloudEvents HTTP binding become the binary mode of its Kafka binding: the data is the body, and
// each attribute is a header ce_NAME, except that datacontenttype is content-type.
const (
	mediaCloudEvent = "application/cloudevents+json"
	attributePrefix = "ce_"
	attributesMax   = 1024 // bounds the check for duplicates, whose cost is quadratic
)

func isBinaryEvent(h http.Header) bool { return h["Ce-Specversion"] != nil }

// setBinaryEvent reads a CloudEvent in binary mode, whose attributes are request headers.
func (s *single) setBinaryEvent(h http.Header) error {
	for _, name := range namesWithPrefix(h, "Ce-") {
		for _, value := range h[name] {
			// The binding requires percent-encoding, but several SDKs send a % as it is. So keep a value that does not decode.
			if decoded, err := url.PathUnescape(value); err == nil {
				value = decoded
			}
			if err := s.addAttribute(strings.ToLower(name[len("Ce-"):]), value); err != nil {
				return err
			}
		}
	}
	return s.finishEvent()
}

// setStructuredEvent reads a CloudEvent in structured mode: one JSON object with the attributes and the data.
func (s *single) setStructuredEvent(body []byte) error {
	d := json.NewDecoder(bytes.NewReader(body))
	if first, _ := d.Token(); first != json.Delim('{') || !json.Valid(body) || !utf8.Valid(body) {
		return errors.New("a CloudEvent in structured mode must be one JSON object in UTF-8")
	}

	// The data is converted last. Its meaning depends on the attribute datacontenttype, which may follow it.
	var data, binary json.RawMessage
	for d.More() {
		var value json.RawMessage
		name, err := d.Token()
		err = cmp.Or(err, d.Decode(&value))
		switch {
		case err != nil:
		case name == "data":
			data = value
		case string(value) == "null": // counts as absent; only for data is null a value
		case name == "data_base64":
			binary = value
		case value[0] == '{' || value[0] == '[':
			err = fmt.Errorf("the CloudEvent attribute %.64q must be a string, a number or a boolean", name)
		default:
			err = s.addAttribute(fmt.Sprint(name), unquote(value))
		}

		if err != nil {
			return err
		}
	}

	return cmp.Or(s.setData(data, binary), s.finishEvent())
}

// setData makes the body from the members data and data_base64.
func (s *single) setData(data, binary json.RawMessage) (err error) {
	switch media := mediaType(s.Headers.Get(contentType)); {
	case binary != nil && data != nil && string(data) != "null":
		return errors.New("a CloudEvent has data or data_base64, not both")
	case binary != nil:
		if s.Body, err = base64.StdEncoding.DecodeString(unquote(binary)); err != nil {
			return fmt.Errorf("data_base64: %w", err)
		}
	case data == nil:
	case media == "": // without a content type, the data is JSON
		s.Body = data
		s.Headers.Set(contentType, api.MediaJSON)
	case strings.HasSuffix(media, "/json") || strings.HasSuffix(media, "+json"):
		s.Body = data
	default:
		s.Body = []byte(unquote(data))
	}
	return nil
}

// unquote returns the text of a string, and any other value as it is written.
func unquote(value json.RawMessage) (text string) {
	if json.Unmarshal(value, &text) != nil {
		return string(value)
	}
	return text
}

// addAttribute adds an attribute as a record header. partitionkey and time also set the record's key and event time.
func (s *single) addAttribute(name, value string) (err error) {
	header := attributePrefix + name
	switch name {
	case "datacontenttype":
		header = contentType
		s.Headers.Del(header)
	case "partitionkey":
		s.Key = []byte(value)
	case "time":
		s.EventTime, err = recordjson.ParseEventTime(value)
	}

	switch {
	case name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") != "":
		return fmt.Errorf("the name of the CloudEvent attribute %.64q may only have a-z and 0-9", name)
	case s.Headers.Values(header) != nil || !utf8.ValidString(value):
		return fmt.Errorf("the CloudEvent attribute %.64q must have one value, in UTF-8", name)
	case len(s.Headers) >= attributesMax:
		return fmt.Errorf("a CloudEvent can have %d attributes", attributesMax)
	}

	s.addHeader(header, value)
	return err
}

// finishEvent checks the required attributes. It sorts them, so that an event makes the same record in both modes.
func (s *single) finishEvent() error {
	for _, name := range []string{"specversion", "id", "source", "type"} {
		if s.Headers.Get(attributePrefix+name) == "" {
			return errors.New("the CloudEvent lacks the required attribute " + name)
		}
	}
	slices.SortFunc(s.Headers, func(a, b batch.Header) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}
