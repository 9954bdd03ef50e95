// Package diskreads lets a test tell reads of the disk from reads of the page cache. It works on Linux only.
package diskreads
