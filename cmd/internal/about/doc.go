// Package about has the commands that describe the caller and the program: whoami and version.
package about
