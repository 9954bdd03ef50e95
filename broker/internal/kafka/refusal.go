package kafka

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// routineCodes are the errors that healthy clients get and handle. Every other code is logged as a refusal.
var routineCodes = []int16{
	api.OffsetOutOfRange, api.UnknownTopicOrPartition, api.UnknownTopicID, api.TopicAlreadyExists, api.GroupIDNotFound,
	api.LeaderNotAvailable, api.RequestTimedOut, api.NotEnoughReplicas, api.NotEnoughReplicasAfterAppend,
	api.OffsetNotAvailable, api.FetchSessionIDNotFound, api.CoordinatorNotAvailable, api.NotCoordinator,
	api.MemberIDRequired, api.UnknownMemberID, api.IllegalGeneration, api.RebalanceInProgress,
	api.NotLeaderOrFollower, api.ElectionNotNeeded, api.NoReassignmentInProgress, api.FencedLeaderEpoch,
	api.UnstableOffsetCommit, api.OperationNotAttempted, api.TransactionalIDNotFound, api.SecurityDisabled,
	api.FencedMemberEpoch, api.StaleMemberEpoch,

	api.TopicAuthorizationFailed, api.GroupAuthorizationFailed, // session has logged these, with the rule
}

// logRefusals logs the first refusal with each code in an answer of any kind. Operators need that, because most clients
// hide the reason, and many answers have no field for one.
func (c *conn) logRefusals(e *exchange) {
	key := kmsg.Key(e.answer.Key())
	answer := reflect.ValueOf(e.answer).Elem()
	if key == kmsg.ApiVersions { // its error is part of the negotiation
		return
	}

	var seen []int16
	shapeOf(answer.Type()).errors(answer, "", func(code int16, name, message string) {
		writes := key == kmsg.Produce || key == kmsg.OffsetCommit || key == kmsg.TxnOffsetCommit
		routine := slices.Contains(routineCodes, code) && !(writes && code == api.UnknownTopicOrPartition)
		if routine || slices.Contains(seen, code) {
			return
		}

		seen = append(seen, code)
		what := strings.Join(slices.DeleteFunc([]string{key.Name(), session.Printable(e.subject), session.Printable(name)},
			func(s string) bool { return s == "" }), " ")
		c.Caller().LogRefused(fmt.Sprintf("%s was refused with error %d", what, code),
			cmp.Or(message, e.request.Reason(code), "see docs/guides/kafka.md"))
	})
}

// shape has the indexes of some fields in a struct of kmsg, which names them alike in all messages. An index is -1 if
// the struct has no such field.
type shape struct {
	code, message, name int
	lists               []list
}

// list is a field with a slice of structs.
type list struct {
	field int
	*shape
}

var shapes sync.Map // reflect.Type -> *shape

func shapeOf(t reflect.Type) *shape {
	if s, ok := shapes.Load(t); ok {
		return s.(*shape)
	}

	s := &shape{code: -1, message: -1, name: -1}
	for i := range t.NumField() {
		switch f := t.Field(i); {
		case f.Name == "ErrorCode":
			s.code = i
		case f.Name == "ErrorMessage":
			s.message = i
		case slices.Contains([]string{"Topic", "Group", "GroupID", "TransactionalID", "ResourceName", "Key"}, f.Name):
			s.name = i
		case f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
			s.lists = append(s.lists, list{i, shapeOf(f.Type.Elem())})
		}
	}

	shapes.Store(t, s)
	return s
}

// errors yields the errors in v. Each comes with the name of the innermost topic, group or resource that contains it.
func (s *shape) errors(v reflect.Value, name string, yield func(code int16, name, message string)) {
	name = cmp.Or(textOf(v, s.name), name)
	if s.code >= 0 && v.Field(s.code).Int() != 0 {
		yield(int16(v.Field(s.code).Int()), name, textOf(v, s.message))
	}
	for _, l := range s.lists {
		elements := v.Field(l.field)
		for i := range elements.Len() {
			l.errors(elements.Index(i), name, yield)
		}
	}
}

// failWhole sets the error code for the whole request, and reports whether the answer's version has such a code. The
// struct has the fields of all versions, so only a change in the encoding shows that.
func failWhole(resp kmsg.Response, code int16) bool {
	v := reflect.ValueOf(resp).Elem()
	without := resp.AppendTo(nil)
	if field := shapeOf(v.Type()).code; field >= 0 {
		v.Field(field).SetInt(int64(code))
	}
	return !bytes.Equal(without, resp.AppendTo(nil))
}

// subjectOf returns the group or the transactional id that a request is about, if there is only one.
func subjectOf(req kmsg.Request) string {
	v := reflect.ValueOf(req).Elem()
	return textOf(v, shapeOf(v.Type()).name)
}

func textOf(v reflect.Value, field int) string {
	if field >= 0 {
		if v = reflect.Indirect(v.Field(field)); v.Kind() == reflect.String {
			return v.String()
		}
	}
	return ""
}
