package brokertest

import (
	"reflect"
	"unsafe"
)

// Field returns the address of an unexported field of *owner. Further names lead to a field of that field. It panics if
// there is no field of that name and type.
//
// Use it where a file export_test.go would cost too much: if a package has such a file, and its tests start a broker,
// go test compiles every package between the two once more.
func Field[T any](owner any, names ...string) *T {
	f := reflect.ValueOf(owner)
	for _, name := range names {
		f = reflect.Indirect(f).FieldByName(name)
	}
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Interface().(*T)
}
