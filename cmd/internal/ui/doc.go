// Package ui is the command that opens the web page in a browser without a client certificate.
package ui
