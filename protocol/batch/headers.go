package batch

import "slices"

// Header is one header of a record.
type Header struct {
	Name  string // UTF-8, may be empty
	Value []byte // any bytes; nil differs from empty
}

// Headers is an ordered list in which names may repeat. Names are case-sensitive. No method writes to the memory of the
// list, so changing a copy of a record does not change the original.
//
// With Get, Set and Keys, a *Headers is a TextMapCarrier of OpenTelemetry.
type Headers []Header

// Get returns the first value of name as text, or "" if there is none.
func (h Headers) Get(name string) string {
	for i := range h {
		if h[i].Name == name {
			return string(h[i].Value)
		}
	}
	return ""
}

// Values returns all values of name, in order.
func (h Headers) Values(name string) (values [][]byte) {
	for i := range h {
		if h[i].Name == name {
			values = append(values, h[i].Value)
		}
	}
	return values
}

// Keys returns each name once, in order.
func (h Headers) Keys() (names []string) {
	seen := map[string]bool{}
	for i := range h {
		if name := h[i].Name; !seen[name] {
			names = append(names, name)
			seen[name] = true
		}
	}
	return names
}

// Add appends a header. It does not copy value.
func (h *Headers) Add(name string, value []byte) { *h = append(slices.Clip(*h), Header{name, value}) }

// Set removes all headers of this name and appends one with a text.
func (h *Headers) Set(name, value string) {
	h.Del(name)
	h.Add(name, []byte(value))
}

// Del removes all headers of this name.
func (h *Headers) Del(name string) {
	*h = slices.DeleteFunc(slices.Clone(*h), func(x Header) bool { return x.Name == name })
}
