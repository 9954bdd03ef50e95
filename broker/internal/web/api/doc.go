// Package api has the code that all calls of the HTTPS API share: the type of the table of calls, routing, reading
// requests, errors, opaque tokens and the OpenAPI document. The calls are in the packages beside it.
//
// The package decides no rights itself. The router asks the session for the right of a call, and a handler translates
// its request into messages for the session, which checks them like those of a native client.
package api
