package units

import "strconv"

// Bytes is a size that people read: 1.5 GiB.
type Bytes uint64

func (b Bytes) String() string {
	if b < 1<<10 {
		return strconv.FormatUint(uint64(b), 10) + " B"
	}

	value := float64(b) / (1 << 10)
	unit := 0

	// From 1023.95 on, the value would be printed as 1024.0.
	for ; value >= 1023.95 && unit < len("KMGTPE")-1; unit++ {
		value /= 1 << 10
	}
	return strconv.FormatFloat(value, 'f', 1, 64) + " " + "KMGTPE"[unit:unit+1] + "iB"
}
