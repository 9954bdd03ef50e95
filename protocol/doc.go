// Package protocol implements the wire protocol: frames, messages, codes and limits. PROTOCOL.md is the normative text,
// and testdata holds golden frames that a client in any language can use.
//
// A frame is a big-endian uint32 length followed by one MessagePack array [kind, request ID, fields...]. The length is
// checked against a limit before anything is allocated, and every field is checked strictly.
//
// Each file holds one family of messages with their kinds and structs. Messages on the record path have a method that
// lists their fields once for both writing and reading. Management messages have a single field, a map, which follows
// from their struct tags: `json` holds the key, `max` the limit, and `doc` and `enum` feed the OpenAPI document.
//
// docs/reference/frames.md is generated from these tags and from the comments on kinds, structs and fields, so comments
// use the wire names of frames and fields. The comment on a Kind constant names the response, and the sender if that
// is not a client. Messages between nodes travel on links, each of which has one PeerPurpose.
//
// Some fields have the same meaning in most messages:
//   - Applied, in a response, is a Raft index that includes the request's effect.
//   - After, in a read, makes the node wait until it has applied that Raft index. See also AfterLinearizable.
//   - Sub is the number that the client has chosen for a subscription, a group member or a responder.
//   - SPKI is the SHA-256 of a certificate's public key.
//   - PolicyVer and RevocationVer are the versions of the policy and the revocation list that allowed a request.
//
// Each resource, such as TopicInfo or MemberInfo, is one struct. This protocol, the Go client, the HTTPS API and the
// CLI all use it, with the same field names.
//
// This package is not part of the stable API, and may change in any release, except for the types and constants
// that client and waxwingtest expose.
package protocol
