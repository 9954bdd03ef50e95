//go:build !linux

package owner

// AsCaller does nothing on this system, so the owner must be able to read all input that is opened after Become.
func AsCaller() (end func()) { return func() {} }
