package tlstrace

import "strconv"

// HandshakeType is the number of a handshake message, or "" if the name is not one.
func HandshakeType(name string) string {
	for n, p := range parsers {
		if p.name == name {
			return strconv.Itoa(int(n))
		}
	}
	return ""
}
