package broker

import (
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/protocol"
)

// dispatch decodes a frame and passes it to the session. An error ends the connection.
func (c *conn) dispatch(body []byte) error {
	kind, id, err := protocol.Peek(body)
	if err != nil {
		return malformed(err)
	}
	var m protocol.Message = &c.publish // reused, so that a publish allocates nothing
	if kind == protocol.KindPublish {
		_, err = protocol.DecodePublish(body, &c.publish)
	} else if _, ok := requests[kind]; ok {
		_, m, err = protocol.Decode(body)
	} else {
		return c.session.unknownKind(kind, id)
	}
	if err != nil {
		return malformed(err)
	}
	return c.session.Handle(id, m)
}

func malformed(err error) *request.Error {
	return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
}
