// Package tick paces loops: it starts, repeats, pauses and wakes them.
package tick
