package adminjson

import "time"

// FormatTime returns RFC 3339 in UTC with milliseconds, or "-" if there is no time.
func FormatTime(t time.Time) string {
	if t.IsZero() || t.UnixMilli() == 0 {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// List converts each element. An empty list is [] in JSON, never null.
func List[From, To any](list []From, convert func(*From) To) []To {
	converted := make([]To, len(list))
	for i := range list {
		converted[i] = convert(&list[i])
	}
	return converted
}
