package admin

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/position"
	"github.com/waxwing-mq/waxwing/protocol"
)

// duration is a text such as "500ms", "90m" or "7d" in JSON.
type duration time.Duration

func (d duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

func (d *duration) UnmarshalText(text []byte) error {
	age, err := position.ParseAge(string(text))
	if err == nil && age > 0 && age < time.Millisecond { // it would become 0, which has another meaning
		return fmt.Errorf("%q is too short; give at least 1ms, or 0s", text)
	}
	*d = duration(age)
	return err
}

func (d duration) ms() uint64 { return uint64(time.Duration(d).Milliseconds()) }

func formatMs(ms int64) string { return adminjson.FormatTime(codec.TimeOf(ms)) }

// given returns a setting and sets its bit in the mask. If the request does not have it, it returns the zero value.
func given[T any](setting *T, mask *uint8, bit uint8) (value T) {
	if setting == nil {
		return value
	}
	*mask |= bit
	return *setting
}

var errNoChange = request.Invalid("the body has nothing to change; give at least one setting")

// parsePosition reads the field of a body that says where a group starts.
func parsePosition(field, text string) (protocol.StartKind, int64, error) {
	kind, value, err := position.Parse(text)
	if err != nil {
		return 0, 0, request.Invalid("%s %.64q: %.200s", field, text, err)
	}
	return kind, value, nil
}
