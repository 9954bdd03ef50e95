package units

import "strings"

// Thousands separates the thousands in the digits of a whole number: 12,345.
func Thousands(digits string) string {
	if len(strings.TrimPrefix(digits, "-")) <= 3 {
		return digits
	}
	return Thousands(digits[:len(digits)-3]) + "," + digits[len(digits)-3:]
}
