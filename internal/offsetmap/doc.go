// Package offsetmap maps partition and offset to a value. Consumer groups mostly deliver and settle consecutive
// records, so neighbours share a block, and one map lookup finds many of them. Isolated records cost one block each.
package offsetmap
