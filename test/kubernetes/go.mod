module github.com/waxwing-mq/waxwing/test/kubernetes

go 1.27.2

replace github.com/waxwing-mq/waxwing => ../..

require github.com/waxwing-mq/waxwing v0.4.0

require (
	github.com/dustin/go-humanize v1.1.0 // indirect
	github.com/fsnotify/fsnotify v1.10.1 // indirect
	github.com/klauspost/compress v1.21.1 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
	github.com/spiffe/go-spiffe/v2 v2.11.0 // indirect
	github.com/vmihailenco/msgpack/v5 v5.4.1 // indirect
	github.com/vmihailenco/tagparser/v2 v2.0.0 // indirect
	github.com/xhit/go-str2duration/v2 v2.2.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)
