// Package s3 tests the archive against a real S3 server, versitygw, which it compiles and runs as a process. It is a
// module of its own, so that the server stays out of the broker's dependencies. `make s3` runs the tests.
package s3
