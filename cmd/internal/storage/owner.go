package storage

import (
	"context"
	"io"
	"iter"
	"os"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// adviseOnOwner tells root what is left to do if a restore has found no other user to act as.
func adviseOnOwner(a *cli.App, dir string) {
	if os.Geteuid() == 0 {
		a.Infof("%[1]s belongs to root; if the broker runs as another user, such as waxwing, first run: "+
			"chown -R waxwing: %[1]s", dir)
	}
}

// bucketPatience is how long a command retries without progress. S3 responds with 503 while it scales up.
const bucketPatience = 2 * time.Minute

// forCommand returns a bucket as commands read it: with the caller's permissions, and with retries.
func forCommand(a *cli.App, b bucket.Bucket) bucket.Bucket {
	return bucket.Retrying(callersBucket{b}, bucketPatience, func(err error) {
		a.Infof("retrying a request to the bucket: %v", err)
	})
}

// callersBucket reads a bucket with the rights of the user who runs the command. A restore acts as the owner of the
// data folder, who may have no access to root's copy of an archive.
type callersBucket struct{ bucket.Bucket }

func (b callersBucket) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	end := owner.AsCaller()
	defer end()

	return b.Bucket.Get(ctx, name, offset, length)
}

func (b callersBucket) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		end := owner.AsCaller()
		for object, err := range b.Bucket.List(ctx, prefix, after) {
			end() // the body of the caller's loop must not have these rights
			if !yield(object, err) {
				return
			}
			end = owner.AsCaller()
		}
		end()
	}
}
