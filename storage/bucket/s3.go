package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
)

// partBytes is the most that one request uploads. S3 takes 10,000 parts, so an object can have 117 GiB.
const partBytes = 12 << 20

// parts is a pool of upload buffers. Each has its full size from the start, because growing it would cost more than
// encrypting its content.
var parts = sync.Pool{New: func() any { return bytes.NewBuffer(make([]byte, 0, partBytes+bytes.MinRead)) }}

// s3 is a bucket in an S3 store.
type s3 struct {
	client                 *minio.Core
	bucket, prefix, region string      // prefix is empty or ends with a slash
	md5                    bool        // checksums are MD5 instead of CRC-32C
	unconditional          atomic.Bool // the store has answered that it does not implement If-None-Match
}

// status returns the HTTP status of an error that the store has answered with, and otherwise 0.
func status(err error) int { return minio.ToErrorResponse(err).StatusCode }

// explain adds the status and code to an error of the store, and keeps its text short and printable.
func (s *s3) explain(err error) error {
	r := minio.ToErrorResponse(err)
	if r.StatusCode == 0 {
		return err
	} else if r.Region != "" && r.Region != s.region {
		r.Message = "the bucket is in another region; add region=" + r.Region + " to its URL"
	}
	return &storeError{r}
}

// storeError is an error with which the store has responded.
type storeError struct{ minio.ErrorResponse }

func (e *storeError) Error() string {
	return fmt.Sprintf("the store responded with %d %.60s: %.300q", e.StatusCode, e.Code, e.Message)
}

// Put uploads an object below partBytes in one request, and any other as a multipart upload.
func (s *s3) Put(ctx context.Context, name string, body io.Reader) (err error) {
	defer wrapError(ctx, &err, "put", name)
	if err := check(ctx, name); err != nil {
		return err
	}

	part := parts.Get().(*bytes.Buffer)
	defer func() {
		part.Reset()

		// After an error the buffer is not reused, because net/http may still be reading it.
		if err == nil {
			parts.Put(part)
		}
	}()

	// The size of body is unknown. If it fills the first part, there may be more.
	if _, err := io.CopyN(part, body, partBytes); err == nil {
		return s.explain(s.putParts(ctx, s.prefix+name, part, body))
	} else if err != io.EOF {
		return err
	}

	return s.explain(s.create(ctx, s.prefix+name, func(o minio.PutObjectOptions) (minio.UploadInfo, error) {
		sum, crc := s.checksum(part.Bytes())
		if crc != "" {
			o.UserMetadata = map[string]string{minio.ChecksumCRC32C.Key(): crc}
		}
		return s.client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(part.Bytes()), int64(part.Len()),
			sum, "", o)
	}))
}

// putParts makes a multipart upload. part holds the first part, and is reused as the buffer for the rest.
func (s *s3) putParts(ctx context.Context, key string, part *bytes.Buffer, rest io.Reader) (err error) {
	var begin minio.PutObjectOptions
	if !s.md5 {
		begin.UserMetadata = map[string]string{"X-Amz-Checksum-Algorithm": "CRC32C"}
	}

	id, err := s.client.NewMultipartUpload(ctx, s.bucket, key, begin)
	if err != nil {
		return err
	} else if id == "" {
		// Without an id, the abort below would be a request to delete the object itself.
		return errors.New("the store began an upload without an id")
	}

	// Abandoned parts cost money, and List does not show them. So abort a failed upload even if ctx has ended.
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
			defer cancel()
			s.client.AbortMultipartUpload(ctx, s.bucket, key, id)
		}
	}()

	var list []minio.CompletePart
	for number := 1; part.Len() > 0; number++ {
		sum, crc := s.checksum(part.Bytes())
		o := minio.PutObjectPartOptions{Md5Base64: sum, DisableContentSha256: true}
		if crc != "" {
			o.CustomHeader = http.Header{minio.ChecksumCRC32C.Key(): {crc}}
		}

		done, err := s.client.PutObjectPart(ctx, s.bucket, key, id, number, bytes.NewReader(part.Bytes()),
			int64(part.Len()), o)
		if err != nil {
			return err
		}

		list = append(list, minio.CompletePart{PartNumber: number, ETag: done.ETag, ChecksumCRC32C: crc})
		part.Reset()
		if _, err := io.CopyN(part, rest, partBytes); err != nil && err != io.EOF {
			return err
		}
	}

	return s.create(ctx, key, func(o minio.PutObjectOptions) (minio.UploadInfo, error) {
		return s.client.CompleteMultipartUpload(ctx, s.bucket, key, id, list, o)
	})
}

// checksum returns the checksum by which the store verifies an upload, in base64. Exactly one result is set. Buckets
// with object lock require a checksum. The request's signature covers it, so the body needs no SHA-256.
func (s *s3) checksum(b []byte) (md5Sum, crc32c string) {
	if s.md5 {
		sum := md5.Sum(b)
		return base64.StdEncoding.EncodeToString(sum[:]), ""
	}
	return "", minio.ChecksumCRC32C.ChecksumBytes(b).Encoded()
}

// create calls send for the request that makes an object appear. It returns ErrExists if the key is taken.
//
// If-None-Match makes that check atomic. With a store that lacks it, create looks for the key first, which cannot
// exclude a concurrent writer.
func (s *s3) create(ctx context.Context, key string,
	send func(minio.PutObjectOptions) (minio.UploadInfo, error)) error {
	o := minio.PutObjectOptions{DisableContentSha256: true}
	unconditional := s.unconditional.Load()
	if !unconditional {
		o.SetMatchETagExcept("*")
	} else if _, err := s.stat(ctx, key); status(err) != http.StatusNotFound {
		return cmp.Or(err, ErrExists)
	}

	switch done, err := send(o); {
	case status(err) == http.StatusPreconditionFailed:
		return ErrExists
	case status(err) == http.StatusNotImplemented && !unconditional:
		s.unconditional.Store(true)
		return s.create(ctx, key, send)
	case err == nil && done.ETag == "":
		return errors.New("the response is not that of an S3 store: it has no ETag")
	default:
		return err
	}
}

func (s *s3) stat(ctx context.Context, key string) (minio.ObjectInfo, error) {
	return s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
}

func (s *s3) Get(ctx context.Context, name string, offset, length int64) (_ io.ReadCloser, err error) {
	defer wrapError(ctx, &err, "get", name)
	if err := cmp.Or(check(ctx, name), checkRange(offset, length)); err != nil {
		return nil, err
	}

	var o minio.GetObjectOptions
	from := strconv.FormatInt(offset, 10) + "-"
	if length >= 0 {
		// An HTTP range includes its end and cannot be empty. For length 0 this asks for one byte, which is never read.
		o.Set("Range", "bytes="+from+strconv.FormatInt(offset+max(length-1, 0), 10))
	} else {
		o.Set("Range", "bytes="+from) // also for the whole object, so that wholeRange learns its size
	}

	body, _, header, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, o)
	switch {
	case minio.ToErrorResponse(err).Code == minio.NoSuchKey:
		return nil, ErrNotFound
	case status(err) == http.StatusRequestedRangeNotSatisfiable: // offset is at or past the end of the object
		return http.NoBody, nil
	case err != nil:
		return nil, s.explain(err)
	case offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), "bytes "+from):
		// A store that ignores the range sends the object from its start.
		return nil, errors.Join(errors.New(
			"the store did not return the requested byte range; it must support Range requests"), body.Close())
	}

	return readCloser{reader(ctx, wholeRange(body, header), length), body}, nil
}

// wholeRange fails with io.ErrUnexpectedEOF if a body ends before the range that its header names. net/http checks only
// Content-Length, which a proxy may leave out. A broken connection would then look like an object that is too short.
func wholeRange(body io.Reader, header http.Header) io.Reader {
	var first, last int64
	if _, err := fmt.Sscanf(header.Get("Content-Range"), "bytes %d-%d", &first, &last); err != nil {
		return body
	}

	left := last - first + 1
	return readFunc(func(b []byte) (int, error) {
		n, err := body.Read(b)
		left -= int64(n)
		if err == io.EOF && left > 0 {
			err = io.ErrUnexpectedEOF
		}
		return n, err
	})
}

// List checks prefix, start and order of the names itself, because not every store gets them right.
func (s *s3) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return listing(ctx, prefix, func(visit func(Object) error) error {
		options := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, FetchOwner: new(false)}

		// SeaweedFS drops names, or adds some, unless the start lies in a folder that the prefix names
		// (seaweedfs/seaweedfs#10656, #11321). With versions it repeats the name at which it starts (#10496).
		isFolder := prefix == "" || strings.HasSuffix(prefix, "/")
		if after != "" && isFolder && strings.HasPrefix(after, prefix) {
			options.StartAfter = s.prefix + after
		}

		last := ""
		for o := range s.client.ListObjectsIter(ctx, s.bucket, options) {
			name := strings.TrimPrefix(o.Key, s.prefix)
			switch {
			case o.Err != nil:
				return s.explain(o.Err)
			case !validName(name): // such as the folder objects that web consoles create
				continue
			case name < last:
				return errors.New("the store does not list objects in the order of their names, which Waxwing needs")
			case !strings.HasPrefix(o.Key, options.Prefix) || name <= after || name == last:
				continue
			}

			last = name
			if err := visit(Object{name, o.Size, o.LastModified}); err != nil {
				return err
			}
		}
		return ctx.Err() // minio-go ends a cancelled list without an error
	})
}

// Delete removes the versions of an object one by one, by their ids. Without an id, a versioned bucket would only hide
// the object behind a delete marker: that frees no space, and works even while the object is locked.
func (s *s3) Delete(ctx context.Context, name string) (err error) {
	defer wrapError(ctx, &err, "delete", name)
	if err := check(ctx, name); err != nil {
		return err
	}

	for deleted := ""; ; {
		o, err := s.stat(ctx, s.prefix+name)
		if status(err) == http.StatusNotFound {
			return nil
		} else if err != nil {
			return s.explain(err)
		} else if o.VersionID != "" && o.VersionID == deleted {
			return errors.New("the store still has the version that it has deleted") // do not loop for ever
		}

		deleted = o.VersionID
		err = s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{VersionID: deleted})
		refused := status(err) != 0 && status(err) != http.StatusNotFound
		if refused && s.isLocked(ctx, s.prefix+name, deleted, o.LastModified) {
			return ErrLocked
		}

		// Without versions, one request is enough. Otherwise look for an older version, also if somebody else has just
		// deleted this one.
		if deleted == "" || err != nil && status(err) != http.StatusNotFound {
			return s.explain(err)
		}
	}
}
