// Command man writes the man pages of waxwing: man VERSION DIR. `make man` runs it. It is a program of its own, so that
// the libraries that it needs stay out of the broker.
package main
