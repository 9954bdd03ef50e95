// Package prefetch loads memory into the processor's cache before it is needed.
//
// With thousands of partitions, most of the time for a small batch is spent waiting for memory. If a short loop first
// reads what many batches will need, these waits overlap. Go has no prefetch instruction, so the functions here really
// read: the caller must be allowed to read the memory. They change nothing, and removing a call only costs time.
package prefetch
