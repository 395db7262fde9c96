package rowlog

// TransactionLength returns the transaction_length from the body of a MySQL GTID event: the size of that event and of all
// others of its transaction. It returns 0 if the event has none, as on MariaDB and before MySQL 8.0.
func TransactionLength(kind byte, body []byte) int64 {
	c := &cursor{rest: body}
	var length uint64
	switch kind {
	case GTIDEvent:
		length = untaggedLength(c)
	case TaggedGTIDEvent:
		length = taggedLength(c)
	}

	if c.overrun || length >= 1<<63 {
		return 0
	}
	return int64(length)
}

// untaggedLength reads the length that follows the commit times; see [OriginalCommitTime]. It may exceed the limit of
// [cursor.lengthEncodedInt].
func untaggedLength(c *cursor) uint64 {
	c.take(commitTimeOffset)
	if littleEndian(c.take(commitTimeSize))&hasOriginalCommitTime != 0 {
		c.take(commitTimeSize)
	}

	switch first := c.byte(); first {
	case 252:
		return littleEndian(c.take(2))
	case 253:
		return littleEndian(c.take(3))
	case 254:
		return littleEndian(c.take(8))
	default:
		return uint64(first)
	}
}

// taggedLength reads the numbered fields that follow the GTID. They are integers, and some are optional.
func taggedLength(c *cursor) uint64 {
	const lengthField = 8
	parseTaggedGTID(c)
	for !c.overrun {
		switch field, value := c.varint(), c.varint(); {
		case field == lengthField:
			return value
		case field > lengthField:
			return 0
		}
	}
	return 0
}
