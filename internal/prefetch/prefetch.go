package prefetch

const lineBytes = 64

// Bytes reads one byte of each cache line of b. The result has no meaning.
//
//go:noinline
func Bytes(b []byte) (sum byte) {
	for i := 0; i < len(b); i += lineBytes {
		sum += b[i]
	}
	return sum
}

// Word keeps the compiler from removing the reads that compute its argument.
//
//go:noinline
func Word(uint64) {}
