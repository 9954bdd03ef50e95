// Package doctor has the command that finds out why a connection to a broker fails.
package doctor
