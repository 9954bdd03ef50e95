// Package apierror defines the error that a request ends with: a code, an outcome and a text for the client. Only this
// package converts the errors of other packages into protocol codes.
package apierror
