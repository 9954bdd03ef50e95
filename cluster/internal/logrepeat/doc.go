// Package logrepeat keeps a lasting fault of another node from flooding the log. Parts that try again and again log
// through it: the first line appears at once, and equal ones only as rare reminders, with their number.
//
// It does not know when a fault ends. Package leadership reports that for a node that was silent.
package logrepeat
