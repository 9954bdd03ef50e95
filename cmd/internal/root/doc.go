// Package root lists the commands of waxwing, for the program and for its man pages.
package root
