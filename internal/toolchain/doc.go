// Package toolchain says what is unsafe to use in a program that an older Go has built.
//
// Releases are built with the toolchain that go.mod pins. Anybody may build with an older one, and that program must
// not let a client end its process.
package toolchain
