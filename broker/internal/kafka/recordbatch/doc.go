// Package recordbatch converts between Kafka's record batches (magic 2) and the records of package batch. It is safe
// on any bytes. It does not allocate per record.
//
// A record batch, all integers big-endian:
//
//	 0             8        12             16      17    21           23                  27
//	+-------------+--------+--------------+-------+-----+------------+-------------------+
//	| base offset | length | leader epoch | magic | crc | attributes | last offset delta |
//	+-------------+--------+--------------+-------+-----+------------+-------------------+
//	 27          35         43            51      53         57      61
//	+-----------+----------+-------------+-------+----------+-------+---------------------------+
//	| base time | max time | producer id | epoch | sequence | count | records, maybe compressed |
//	+-----------+----------+-------------+-------+----------+-------+---------------------------+
//	length and crc (CRC-32C) cover what follows them.
//
// A record, with signed varints, and the length -1 for null:
//
//	length, attributes (1 byte), time delta, offset delta, key, value, header count, [name, value]...
package recordbatch
