// Package s3 tests the archive against a real S3 server, versitygw, which it compiles and runs as a process. It is a
// module of its own, so that the server stays out of the broker's dependencies. `make s3` runs the tests, and these are
// the benchmarks:
//
//	go test -C test/s3 -run '^$' -bench PublishWithArchive -benchtime 5x
//	go test -C test/s3 -run '^$' -bench Restore -benchtime 1x -timeout 1h -args -restore-bytes 5000000000
package s3
