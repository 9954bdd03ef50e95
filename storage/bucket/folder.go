package bucket

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const (
	incoming       = ".incoming" // the subfolder for objects that are being written
	abandonedAfter = time.Hour   // a file there that has not grown for so long was left by a crash
)

// folder is a bucket with a file for each object. Several machines may share it.
type folder struct {
	root string
	used atomic.Bool // a Put has created or found root; it is never created again after that
}

func (f *folder) path(name string) string { return filepath.Join(f.root, name) }

// Put writes a temporary file, syncs it, and links it to its name, so that the object appears whole or not at all. It
// never replaces an object, but returns ErrExists. It also removes old temporary files that crashes have left.
func (f *folder) Put(ctx context.Context, name string, body io.Reader) (err error) {
	defer wrapError(ctx, &err, "put", name)
	if err := check(ctx, name); err != nil {
		return err
	}

	// A root that has vanished may be a volume that is no longer mounted, so it must not be created again. The flag is
	// loaded before the Stat; otherwise a concurrent first Put could create the root and set the flag in between.
	used := f.used.Load()
	if _, err := os.Stat(f.root); used && errors.Is(err, fs.ErrNotExist) {
		return errors.New("the bucket's directory has vanished; mount it again, or create it if its objects are lost")
	}

	dir := filepath.Dir(f.path(name))
	for _, needed := range []string{f.path(incoming), dir} {
		err := makeDir(needed)
		if err != nil {
			return err
		}
	}

	f.used.Store(true)
	f.sweep()

	file, err := safefile.CreateTemp(f.path(incoming), "")
	if err != nil {
		return err
	}
	defer safefile.Remove(file.Name())

	if _, err = io.Copy(file, reader(ctx, body, -1)); err == nil {
		err = file.Sync()
	}
	if err := cmp.Or(err, file.Close()); err != nil {
		return err
	}

	// Unlike a rename, a link fails if the name is taken.
	err = safefile.Link(file.Name(), f.path(name))
	if errors.Is(err, fs.ErrExist) {
		// The caller may rely on the existing object, whose writer may have crashed before it synced the folder.
		return cmp.Or(durable.SyncDir(dir), ErrExists)
	}
	return cmp.Or(err, durable.SyncDir(dir))
}

// makeDir creates a folder and its parents, durably.
func makeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return cmp.Or(safefile.MkdirAll(dir, 0o700), durable.SyncDir(filepath.Dir(dir)))
}

// sweep removes the temporary files that crashes have left. It ignores errors, because the next Put tries again.
func (f *folder) sweep() {
	entries, _ := os.ReadDir(f.path(incoming))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			safefile.Remove(f.path(incoming + "/" + e.Name()))
		}
	}
}

func (f *folder) Get(ctx context.Context, name string, offset, length int64) (_ io.ReadCloser, err error) {
	defer wrapError(ctx, &err, "get", name)
	if err := cmp.Or(check(ctx, name), checkRange(offset, length)); err != nil {
		return nil, err
	}

	file, err := safefile.Open(f.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotFound
	} else if err != nil {
		return nil, err
	}

	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return readCloser{reader(ctx, file, length), file}, nil
}

func (f *folder) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return listing(ctx, prefix, func(visit func(Object) error) error {
		return f.walk(ctx, "", prefix, after, visit)
	})
}

// walk visits the objects below dir in the order of their names, as S3 would list them. dir is empty or ends with a
// slash. prefix and after are as for List.
func (f *folder) walk(ctx context.Context, dir, prefix, after string, visit func(Object) error) error {
	entries, err := os.ReadDir(f.path(dir))
	if err != nil {
		return ignoreMissing(err)
	}

	var names []string
	for _, e := range entries {
		switch name := dir + e.Name(); {
		case !validName(name): // not an object, such as the folder of temporary files
		case e.IsDir() && name+"/" < after && !strings.HasPrefix(after, name+"/"): // the list starts past this folder
		case e.IsDir():
			names = append(names, name+"/") // with the slash, it sorts as its objects do
		case name > after && strings.HasPrefix(name, prefix):
			names = append(names, name)
		}
	}

	slices.Sort(names)
	for _, name := range names {
		var info fs.FileInfo
		if !strings.HasSuffix(name, "/") {
			if info, err = os.Stat(f.path(name)); err == nil {
				err = visit(Object{name, info.Size(), info.ModTime()})
			}
		} else if strings.HasPrefix(name, prefix) || strings.HasPrefix(prefix, name) {
			// The subfolder lies within the prefix, or on the way to it.
			err = f.walk(ctx, name, prefix, after, visit)
		}

		// An object may be deleted while the walk runs.
		if err = cmp.Or(ignoreMissing(err), ctx.Err()); err != nil {
			return err
		}
	}

	return nil
}

func (f *folder) Delete(ctx context.Context, name string) (err error) {
	defer wrapError(ctx, &err, "delete", name)
	if err := check(ctx, name); err != nil {
		return err
	}

	// The sync keeps deletions in order, so that a crash cannot bring back an object without the objects that it refers
	// to.
	return ignoreMissing(cmp.Or(safefile.Remove(f.path(name)), durable.SyncDir(filepath.Dir(f.path(name)))))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
