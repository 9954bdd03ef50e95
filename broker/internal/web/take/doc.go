// Package take has the HTTPS calls that consume in a group: take and settle. It translates them to the requests TAKE
// and TAKE_SETTLE. Packages session and group decide who gets a record, and who may settle it.
package take
