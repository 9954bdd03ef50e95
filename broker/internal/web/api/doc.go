// Package api is what all calls of the HTTPS API share: the form of the table of calls, routing, reading requests,
// errors, opaque tokens and the OpenAPI document. The calls are in the packages beside it.
//
// It checks no rights. A handler translates its request into messages for the session, which decides.
package api
