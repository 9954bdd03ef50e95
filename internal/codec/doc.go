// Package codec is msgpack as Waxwing speaks it: a strict scan, an append-style writer, a
// cursor that slices instead of copying, and a visitor that writes and reads the fields of
// messages. It is used for the wire, raft entries, checkpoints and batch headers. Management
// messages are maps instead: the msgpack library writes and reads them from the tags of
// their structs, after the same scan (Fields.Tagged).
//
// The subset: nil, bool, integers, str (valid UTF-8), bin, array, and map with distinct str keys.
// Integers and lengths are in their shortest form, and nothing follows the value. One value
// therefore has one encoding, so that two parsers never read one message differently. Floats
// and timestamps, the only extension type, pass the scan too; only management messages use them.
// Clients may write other forms, which the broker rewrites first (AppendCanonical).
//
// Source: the msgpack specification, github.com/msgpack/msgpack/blob/master/spec.md.
package codec
