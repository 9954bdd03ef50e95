// Package protocol is the wire: frames, messages, codes and limits. PROTOCOL.md is the normative text; testdata holds
// golden frames that a client in any language can use.
//
// A frame is a big-endian uint32, the length of the rest, and one msgpack array [kind, request id, fields...]. The
// length is checked against a cap before anything is allocated, and every field is checked strictly.
//
// Each file holds one family of messages with their kinds and structs. Messages on the path of records have a method
// that lists their fields, once for both writing and reading. Management messages have one field, a map, which follows
// from the tags of their struct: `json` has the key, `max` the limit, and `doc` and `enum` describe a field to users.
//
// Each resource, such as TopicInfo or MemberInfo, is one struct. This protocol, the Go client, the HTTPS API and the
// command line all use it, with the same names of fields.
package protocol
