package topicrestore

import "github.com/waxwing-mq/waxwing/protocol/batch"

// transcoder converts the batches of Kafka producers, because brokers accept only native blobs from a client.
type transcoder struct{ compressor batch.Compressor }

func (t *transcoder) transcode(b *batch.Batch) error {
	if !batch.IsKafka(b.Records) {
		return nil
	}

	err := b.Transcode(func(plain []byte) []byte {
		if blob, ok := t.compressor.Append(nil, plain); ok {
			return blob
		}
		return plain
	})
	if err != nil {
		return err
	}

	b.Raw = batch.AppendVersion(nil, b.Version(), &b.Meta, b.Records)
	return nil
}
