package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"encoding/xml"
	"errors"
	"hash/crc32"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// partBytes is the most that one request uploads. S3 takes 10,000 parts, so an object can have 117 GiB.
const partBytes = 12 << 20

const crcHeader = "X-Amz-Checksum-Crc32c"

func (s *s3) Put(ctx context.Context, name string, body io.Reader) (err error) {
	defer describe(&err, "put", name)
	if err := check(ctx, name); err != nil {
		return err
	}
	var part bytes.Buffer
	if _, err := io.CopyN(&part, body, partBytes); err == io.EOF {
		return s.create(ctx, request{method: "PUT", name: name, header: s.checksum(part.Bytes()), body: part.Bytes()})
	} else if err != nil {
		return err
	}
	return s.putParts(ctx, name, &part, body)
}

// putParts uploads part, and then the rest through the same buffer.
func (s *s3) putParts(ctx context.Context, name string, part *bytes.Buffer, rest io.Reader) (err error) {
	var upload struct {
		ID string `xml:"UploadId"`
	}
	begin := request{method: "POST", name: name, query: url.Values{"uploads": {""}}, result: &upload}
	if !s.md5 {
		begin.header = http.Header{"X-Amz-Checksum-Algorithm": {"CRC32C"}}
	}
	if _, err := s.do(ctx, begin); err != nil {
		return err
	} else if upload.ID == "" { // the requests below would be about the object itself
		return errors.New("the store began an upload without an id")
	}
	id := url.Values{"uploadId": {upload.ID}}
	defer func() {
		if err != nil { // parts cost money and no list shows them, so this outlasts ctx for a moment
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
			defer cancel()
			s.do(ctx, request{method: "DELETE", name: name, query: id})
		}
	}()
	type uploaded struct {
		PartNumber     int
		ETag           string
		ChecksumCRC32C string `xml:",omitempty"`
	}
	var list struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUpload"`
		Part    []uploaded
	}
	for number := 1; part.Len() > 0; number++ {
		sum := s.checksum(part.Bytes())
		answer, err := s.do(ctx, request{method: "PUT", name: name, header: sum, body: part.Bytes(),
			query: url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(number)}}})
		if err != nil {
			return err
		}
		list.Part = append(list.Part, uploaded{number, answer.Header.Get("ETag"), sum.Get(crcHeader)})
		part.Reset()
		if _, err := io.CopyN(part, rest, partBytes); err != nil && err != io.EOF {
			return err
		}
	}
	text, err := xml.Marshal(list)
	if err != nil {
		return err
	}
	var done struct { // a failure can follow the status 200
		XMLName xml.Name `xml:"CompleteMultipartUploadResult"`
	}
	return s.create(ctx, request{method: "POST", name: name, query: id, header: http.Header{}, body: text, result: &done})
}

// checksum returns the header by which the store checks an upload. Object lock insists on one.
func (s *s3) checksum(b []byte) http.Header {
	if s.md5 {
		sum := md5.Sum(b)
		return http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
	}
	sum := binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	return http.Header{crcHeader: {base64.StdEncoding.EncodeToString(sum)}}
}

// create sends the request that makes an object appear, unless the name is taken.
func (s *s3) create(ctx context.Context, r request) error {
	if !s.unconditional.Load() {
		r.header.Set("If-None-Match", "*")
		switch _, err := s.do(ctx, r); refusalOf(err).status {
		case http.StatusPreconditionFailed:
			return ErrExists
		case http.StatusNotImplemented:
			s.unconditional.Store(true)
			r.header.Del("If-None-Match")
		default:
			return err
		}
	}
	if _, err := s.do(ctx, request{method: "HEAD", name: r.name}); refusalOf(err).status != http.StatusNotFound {
		return cmp.Or(err, ErrExists)
	}
	_, err := s.do(ctx, r)
	return err
}

func (s *s3) Get(ctx context.Context, name string, offset, length int64) (_ io.ReadCloser, err error) {
	defer describe(&err, "get", name)
	if err := cmp.Or(check(ctx, name), checkRange(offset, length)); err != nil {
		return nil, err
	}
	r, from := request{method: "GET", name: name, stream: true}, strconv.FormatInt(offset, 10)+"-"
	if length >= 0 {
		r.header = http.Header{"Range": {"bytes=" + from + strconv.FormatInt(offset+max(length-1, 0), 10)}}
	} else if offset > 0 {
		r.header = http.Header{"Range": {"bytes=" + from}}
	}
	answer, err := s.do(ctx, r)
	switch {
	case refusalOf(err).Code == "NoSuchKey":
		return nil, ErrNotFound
	case refusalOf(err).status == http.StatusRequestedRangeNotSatisfiable: // at the end, or behind it
		return http.NoBody, nil
	case err != nil:
		return nil, err
	case offset > 0 && !strings.HasPrefix(answer.Header.Get("Content-Range"), "bytes "+from):
		return nil, errors.Join(errors.New("the store did not answer with the range"), answer.Body.Close())
	}
	return readCloser{reader(ctx, answer.Body, length), answer.Body}, nil
}

func (s *s3) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return listing(prefix, func(visit func(Object) error) error {
		query, last := url.Values{"list-type": {"2"}, "prefix": {s.prefix + prefix}}, after
		if after != "" {
			query.Set("start-after", s.prefix+after)
		}
		for {
			var page struct {
				XMLName  xml.Name `xml:"ListBucketResult"`
				Contents []struct {
					Key          string
					Size         int64
					LastModified time.Time
				}
				IsTruncated           bool
				NextContinuationToken string
			}
			if _, err := s.do(ctx, request{method: "GET", query: query, result: &page}); err != nil {
				return err
			}
			for _, o := range page.Contents {
				name := strings.TrimPrefix(o.Key, s.prefix)
				if !validName(name) { // such as the folders that consoles make
					continue
				} else if name <= last {
					return errors.New("the store does not list names in their order")
				}
				last = name
				if err := visit(Object{name, o.Size, o.LastModified}); err != nil {
					return err
				}
			}
			if !page.IsTruncated {
				return nil
			} else if page.NextContinuationToken == query.Get("continuation-token") {
				return errors.New("the store does not say where the list goes on")
			}
			query.Set("continuation-token", page.NextContinuationToken)
		}
	})
}

// Delete names each version. Otherwise a versioned bucket would keep the object, and hide it even while it is locked.
func (s *s3) Delete(ctx context.Context, name string) (err error) {
	defer describe(&err, "delete", name)
	if err := check(ctx, name); err != nil {
		return err
	}
	for deleted := ""; ; {
		answer, err := s.do(ctx, request{method: "HEAD", name: name})
		if refusalOf(err).status == http.StatusNotFound {
			return nil
		} else if err != nil {
			return err
		}
		r, version := request{method: "DELETE", name: name}, answer.Header.Get("X-Amz-Version-Id")
		if version != "" {
			if version == deleted {
				return errors.New("the store still has the version that it has deleted")
			}
			r.query, deleted = url.Values{"versionId": {version}}, version
		}
		_, err = s.do(ctx, r)
		// S3 has no code for this. Amazon, Ceph and versitygw use the first words, and MinIO the second.
		if text := strings.ToLower(refusalOf(err).Message); strings.Contains(text, "object lock") ||
			strings.Contains(text, "worm protected") {
			return ErrLocked
		} else if version == "" || err != nil && refusalOf(err).status != http.StatusNotFound {
			return err
		}
	}
}
