// Package position reads where a reader starts, as the command line and the HTTPS API write it.
package position
