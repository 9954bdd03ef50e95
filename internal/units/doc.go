// Package units formats quantities for people, on the command line and on the web page.
package units
