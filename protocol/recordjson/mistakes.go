package recordjson

import "errors"

// These errors explain JSON that is valid, but has the wrong shape.
var (
	errArray = errors.New(`this is a JSON array, but a record is an object; write one object per line, ` +
		`for example with: jq -c '.[]'`)

	errNoObject = errors.New(`this is not a JSON object; a record looks like {"key":"K","body":"TEXT"}`)

	errUnfinished = errors.New(`the object is not closed; write each object on one line, for example with: jq -c '.'`)

	errNested = errors.New(`it is an object or an array, but must be a string; encode it as one, ` +
		`for a body with: jq -c '.body |= tojson'`)

	errUnquoted = errors.New("it must be a string; put it in double quotes")
)

// beginsRecord reports whether an object comes next, and fails otherwise.
func (s *scanner) beginsRecord() bool {
	switch s.peek() {
	case '{':
		return true
	case '[':
		s.fail(errArray)
	default:
		s.fail(errNoObject)
	}
	return false
}

// refuseNonString fails for a value that should be a string.
func (s *scanner) refuseNonString() {
	switch s.peek() {
	case 0:
		s.expected("a string")
	case '{', '[':
		s.fail(errNested)
	default:
		s.fail(errUnquoted)
	}
}
