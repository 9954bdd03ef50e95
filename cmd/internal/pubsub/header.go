package pubsub

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
)

// HeaderJSON is one header in JSON.
type HeaderJSON struct {
	Name        string   `json:"name"`
	Value       textJSON `json:"value,omitzero"`
	ValueBase64 []byte   `json:"value_base64,omitempty"`
}

// HeaderOf returns the JSON form of a header.
func HeaderOf(h client.Header) HeaderJSON {
	text, binary := textOrBase64(h.Value)
	return HeaderJSON{h.Name, text, binary}
}

func (j *HeaderJSON) header() (client.Header, error) {
	value, err := j.Value.or(j.ValueBase64, []byte{})
	if err != nil {
		return client.Header{}, fmt.Errorf("header %q: %w", j.Name, err)
	}
	return client.Header{Name: j.Name, Value: value}, nil
}

// ParseHeader reads the value of a flag: NAME=VALUE, or a HeaderJSON.
func ParseHeader(text string) (client.Header, error) {
	if strings.HasPrefix(text, "{") {
		var j HeaderJSON
		if err := decodeStrictly([]byte(text), &j); err != nil {
			return client.Header{}, err
		}
		return j.header()
	}
	name, value, ok := strings.Cut(text, "=")
	if !ok || name == "" {
		return client.Header{}, errors.New(`write NAME=VALUE, or JSON such as {"name":"id","value_base64":"/w=="}`)
	}
	return client.Header{Name: name, Value: []byte(value)}, nil
}

// headersJSON is a list of headers. As input, the shorter {"NAME": "VALUE", ...} is accepted too, and keeps its order.
type headersJSON []HeaderJSON

func (list *headersJSON) UnmarshalJSON(b []byte) error {
	d := json.NewDecoder(bytes.NewReader(b))
	if first, _ := d.Token(); first != json.Delim('{') {
		return decodeStrictly(b, (*[]HeaderJSON)(list))
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return err
		}
		h := HeaderJSON{Name: fmt.Sprint(name)}
		if err := d.Decode(&h.Value); err != nil {
			return fmt.Errorf("header %q: %w", h.Name, err)
		}
		*list = append(*list, h)
	}
	return nil
}
