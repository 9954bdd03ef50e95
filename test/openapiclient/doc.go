// Package openapiclient tests the OpenAPI document with a client that oapi-codegen generates from it. It is a module of
// its own, so that the broker does not depend on the generator.
//
// This package is not part of the stable API, and may change in any release.
package openapiclient
