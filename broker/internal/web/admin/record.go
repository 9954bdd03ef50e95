package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/bom"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// readRecord reads a body that is one record in JSON.
func readRecord(r *api.Request) (*recordjson.Line, error) {
	limits := r.Session.Caller().Limits
	body, err := r.ReadBody(2 * limits.RecordBytes) // base64 and escapes make it longer
	if err != nil {
		return nil, err
	}

	body, err = bom.Decode(body)
	if err != nil {
		return nil, apierror.Invalid("the body is not text: %v", err)
	}

	decoder := recordjson.Decoder{HeadersMax: limits.Headers()}
	line, err := decoder.Decode(body)
	switch {
	case err != nil:
		return nil, apierror.Invalid(`the body must be a record such as {"body":"text"}: %.200s`, err)
	case line.Expect >= 0:
		return nil, apierror.Invalid("this record cannot expect an offset")
	}
	return line, nil
}

// fieldsOf returns the JSON form of one encoded record that the broker has checked. For no record it returns no fields.
func fieldsOf(encoded []byte) recordjson.Fields {
	var record batch.Record
	if records := batch.Records(encoded); !records.Next(&record) {
		return recordjson.Fields{}
	}
	return recordjson.FieldsOf(&record)
}
