// Command waxwing is the broker, the command line, and a small certificate authority.
//
// cmd/internal/root lists the commands; each family has a package in cmd/internal. Only main.go ends the process.
package main
