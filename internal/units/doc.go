// Package units reads and formats durations, sizes and numbers, so that they mean the same on the command line, in the
// configuration, in the policy, over HTTPS and on the web page.
package units
