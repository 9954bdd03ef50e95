// Package position parses the start position of a reader, as it is written on the command line and in the HTTPS API.
package position
