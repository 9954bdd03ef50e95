// Command man writes the man pages of waxwing to DIR/man1, and its completions to DIR/completions: man VERSION DIR.
// `make man` runs it. It is a program of its own, so that the libraries that it needs stay out of the broker.
package main
