// Package recordjson is the JSON form of a record, which the command line and the HTTPS API share.
//
// Nothing is lost on the way. Bytes are text if they are valid UTF-8, and otherwise base64 in a member NAME_base64.
//
// Record and Fields are for documents that package json writes. Encoder writes the same bytes without reflection, for
// streams. Decoder reads what publishers send. The package checks no limits of the broker.
//
// This package is not part of the stable API, and may change in any release.
package recordjson
