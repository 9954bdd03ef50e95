package page

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
)

// A document beyond one of these limits is shown as text, not as a tree.
const (
	jsonBytesMax = 128 << 10
	jsonNodesMax = 2_000
	jsonDepthMax = 24
)

// jsonNode is a value in a JSON document. The tree keeps the order of keys, repeated keys, and all digits of numbers.
type jsonNode struct {
	Key      string // quoted; "" in an array
	Text     string // the value, or the opening bracket
	Close    string // the closing bracket
	IsString bool
	Children []*jsonNode
}

// parseJSON returns nil if a body is not JSON, or too large.
func parseJSON(body []byte) *jsonNode {
	if len(body) > jsonBytesMax || !json.Valid(body) {
		return nil
	}
	p := jsonParser{decoder: json.NewDecoder(bytes.NewReader(body))}
	p.decoder.UseNumber()
	return p.value(0)
}

type jsonParser struct {
	decoder *json.Decoder
	nodes   int
}

func (p *jsonParser) value(depth int) *jsonNode {
	token, err := p.decoder.Token()
	p.nodes++
	if err != nil || p.nodes > jsonNodesMax || depth > jsonDepthMax {
		return nil
	}

	switch token := token.(type) {
	case json.Delim:
		return p.container(token, depth)
	case string:
		return &jsonNode{Text: strconv.Quote(token), IsString: true}
	case nil:
		return &jsonNode{Text: "null"}
	}

	return &jsonNode{Text: fmt.Sprint(token)}
}

// container reads an object or an array. Tokens have no errors, because the document is valid.
func (p *jsonParser) container(open json.Delim, depth int) *jsonNode {
	n := &jsonNode{Text: open.String()}
	for p.decoder.More() {
		var key string
		if open == '{' {
			token, _ := p.decoder.Token()
			key = fmt.Sprintf("%q", token)
		}

		child := p.value(depth + 1)
		if child == nil {
			return nil
		}

		child.Key = key
		n.Children = append(n.Children, child)
	}

	end, _ := p.decoder.Token()
	n.Close = fmt.Sprint(end)
	return n
}
