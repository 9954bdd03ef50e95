package topicregex

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BytesMax is the most bytes in the text of an expression.
const BytesMax = 4 << 10

const (
	// instructionsMax limits the compiled form. A match takes at most this many steps for each byte of the name.
	instructionsMax = 2_000

	// unicodeItemsMax limits the work of the parser, which takes milliseconds to fold the case of one wide range.
	unicodeItemsMax = 8
)

// ErrInvalid says that an expression is malformed, or beyond a limit.
var ErrInvalid = errors.New("invalid regular expression")

// Regex is a compiled expression. Many goroutines may use it at once. A nil Regex matches nothing.
type Regex struct {
	compiled *regexp.Regexp
	cost     int // estimates the work of compiling and one match, in instructions
}

// Compile checks and compiles an expression. It returns nil for "", with which a client says that it has none. Every
// error wraps ErrInvalid, and its text is meant for the client.
func Compile(expr string) (*Regex, error) {
	switch {
	case expr == "":
		return nil, nil
	case len(expr) > BytesMax:
		return nil, fmt.Errorf("%w: it has %d bytes, and may have %d; shorten it, or subscribe by names",
			ErrInvalid, len(expr), BytesMax)
	case unicodeItems(expr) > unicodeItemsMax:
		return nil, fmt.Errorf("%w: it has more than %d Unicode classes and characters; topic names are ASCII, "+
			"so use classes such as [a-z]", ErrInvalid, unicodeItemsMax)
	}

	parsed, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, fmt.Errorf("%w: %w; use the syntax of RE2", ErrInvalid, err)
	}
	if instructions(parsed) > instructionsMax {
		return nil, fmt.Errorf("%w: it would compile to more than %d instructions; shorten it, or use * and + "+
			"instead of counted repetitions", ErrInvalid, instructionsMax)
	}

	// The empty group keeps Go from optimising an expression that starts with ^, which can take cubic time and memory.
	compiled, err := regexp.Compile("()" + expr)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}

	// If the whole name matches, that is the longest match. Anchors around the text would not work after an open \Q.
	compiled.Longest()

	cost := len(expr) + instructions(parsed) + unicodeItems(expr)*instructionsMax
	return &Regex{compiled, cost}, nil
}

// Match reports whether the expression matches the whole name.
func (r *Regex) Match(name topic.Name) bool {
	if r == nil {
		return false
	}

	span := r.compiled.FindStringIndex(string(name))
	return span != nil && span[0] == 0 && span[1] == len(name)
}

// unicodeItems counts the places where an expression may name characters far beyond ASCII.
func unicodeItems(expr string) int {
	count := strings.Count(expr, `\p`) + strings.Count(expr, `\P`) + strings.Count(expr, `\x{`)
	for _, r := range expr {
		if r > unicode.MaxASCII {
			count++
		}
	}

	return count
}

// instructions estimates the size of the compiled form. It cannot overflow, because the parser allows at most 1,000
// repetitions, even if they are nested.
func instructions(parsed *syntax.Regexp) int {
	count := 1
	for _, sub := range parsed.Sub {
		count += instructions(sub)
	}

	switch parsed.Op {
	case syntax.OpLiteral:
		return len(parsed.Rune)
	case syntax.OpCharClass:
		const runesPerInstruction = 16 // The compiler may copy the ranges of a class for each repetition.
		return count + len(parsed.Rune)/runesPerInstruction
	case syntax.OpCapture, syntax.OpAlternate:
		return count + len(parsed.Sub)
	case syntax.OpRepeat:
		return count * max(parsed.Min, parsed.Max, 1)
	default:
		return count
	}
}
