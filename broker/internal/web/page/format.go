package page

import (
	"fmt"
	"html/template"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// functions are the helpers that templates can call.
var functions = template.FuncMap{
	"number": number, "plural": plural, "rate": rate, "link": link, "short": shortIdentity, "join": strings.Join,
	"prefix":   strings.HasPrefix,
	"relative": relative, "soon": expiresSoon, "verbs": policy.Verbs,
	"bytes":   func(n uint64) units.Bytes { return units.Bytes(n) },
	"age":     age,
	"minus":   func(a, b int64) int64 { return a - b },
	"span":    span,
	"date":    func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.DateOnly) },
	"clock":   func(ms int64) string { return time.UnixMilli(ms).UTC().Format("15:04:05.000") },
	"line":    func(s string) string { return oneLine([]byte(s), 300) },
	"summary": summary,
	"lines":   func(s string) string { return visible([]byte(s), textBytesMax, "\n\t") },

	// A sentence may contain a name of the greatest length, and must not lose its end.
	"sentence": func(s string) string { return oneLine([]byte(s), 600) },
}

// number formats an integer: 12,345.
func number(n any) string { return units.Thousands(fmt.Sprint(n)) }

func plural(n any, noun string) string {
	if text := number(n); text != "1" {
		return text + " " + noun + "s"
	}
	return "1 " + noun
}

func rate(r float64) string {
	if r < 10 {
		return strings.TrimSuffix(strconv.FormatFloat(r, 'f', 1, 64), ".0")
	}
	return number(uint64(r + 0.5))
}

// span formats milliseconds in one unit.
func span(ms int64) string {
	switch s := (ms + 500) / 1000; {
	case s < 120:
		return fmt.Sprintf("%d s", s)
	case s < 2*3600:
		return fmt.Sprintf("%d min", s/60)
	case s < 48*3600:
		return fmt.Sprintf("%d h", s/3600)
	default:
		return plural(s/(24*3600), "day")
	}
}

// age formats a setting, which must not be rounded.
func age(d time.Duration) string {
	const day = 24 * time.Hour
	if d%day == 0 {
		return plural(int64(d/day), "day")
	}
	return units.Duration(d).String()
}

func relative(unixMs int64) string {
	left := unixMs - time.Now().UnixMilli()
	if left > 0 {
		return "in " + span(left)
	}
	return span(-left) + " ago"
}

func expiresSoon(unixMs int64) bool { return time.Until(time.UnixMilli(unixMs)) < 12*time.Hour }

// shortIdentity leaves out the trust domain, which all SPIFFE IDs of a cluster share.
func shortIdentity(id string) string {
	if rest, ok := strings.CutPrefix(id, "spiffe://"); ok {
		_, id, _ = strings.Cut(rest, "/")
	}
	return oneLine([]byte(id), 300)
}

// link returns the relative URL of a page with pairs of names and values. It leaves out empty values.
func link(page string, pairs ...any) string {
	query := url.Values{}
	for ; len(pairs) >= 2; pairs = pairs[2:] {
		if value := fmt.Sprint(pairs[1]); value != "" {
			query.Set(fmt.Sprint(pairs[0]), value)
		}
	}
	return page + "?" + query.Encode()
}

// formatPosition writes partition ids and offsets for a URL or a form: 12.0.7.
func formatPosition(numbers ...int64) string {
	var parts []string
	for _, n := range numbers {
		parts = append(parts, strconv.FormatInt(n, 10))
	}
	return strings.Join(parts, ".")
}

func parsePosition(text string, count int) (numbers []int64, err error) {
	for _, part := range strings.SplitN(text, ".", count) {
		if n, err := strconv.ParseUint(part, 10, 63); err == nil {
			numbers = append(numbers, int64(n))
		}
	}
	if len(numbers) != count {
		return nil, apierror.Invalid("the position %.40q does not fit here; start again from the list", text)
	}
	return numbers, nil
}
