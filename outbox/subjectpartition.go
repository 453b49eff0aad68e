package outbox

import (
	"fmt"
	"strconv"
	"strings"
)

// MaxPartitions is the largest number in {partition:N}. Each partition costs every consuming service a JetStream
// consumer.
const MaxPartitions = 1024

// PartitionsKey names the metadata in which the JetStream consumer of a partition has the number of all partitions.
// relay status compares it with the subject's.
const PartitionsKey = "relay.partitions"

const partitionPrefix = "partition:"

// PartitionOf returns the number that {partition:N} puts into a subject: the 32-bit FNV-1a hash of the key, modulo the
// number of partitions. The key is the event's aggregate id, or its id if it has none. The function never changes.
func PartitionOf(key string, partitions int) int {
	const offset, prime = 2166136261, 16777619 // hash/fnv would allocate for each event
	hash := uint32(offset)
	for i := range len(key) {
		hash = (hash ^ uint32(key[i])) * prime
	}
	return int(hash % uint32(partitions))
}

// readPartitions replaces, in place, each part that parseParts took for a column named partition:N by a part that
// stands for one of N partitions. It returns what is wrong with an N, or "".
func readPartitions(parts []templatePart) (fault string) {
	for i, p := range parts {
		digits, is := strings.CutPrefix(p.column, partitionPrefix)
		if !is {
			continue
		}
		n, err := strconv.Atoi(digits)
		if err != nil || n < 1 || n > MaxPartitions {
			return fmt.Sprintf("{%s} needs a number of partitions from 1 to %d", p.column, MaxPartitions)
		}
		// Code that checks the template's subjects sees the constant text, for which any number will do.
		parts[i] = templatePart{text: "0", partitions: n}
	}
	return ""
}

// PartitionFilters returns a subject filter for each partition of a template, in which {partition:N} is a token of its
// own. For "a.{tenant}.{partition:2}.{topic}" they are "a.*.0.>" and "a.*.1.>": a column before the partition must be
// one token, and becomes *; the first column after it becomes >, and ends the filter. Constant tokens and wildcards
// stay as they are. The error wraps ErrTemplate.
func PartitionFilters(template string) ([]string, error) {
	tokens, at, partitions, fault := filterTokens(template)
	if fault != "" {
		return nil, fmt.Errorf("subject template %q: %s: %w", template, fault, ErrTemplate)
	}
	filters := make([]string, partitions)
	for i := range filters {
		tokens[at] = strconv.Itoa(i)
		filters[i] = strings.Join(tokens, ".")
	}
	return filters, nil
}

// filterTokens returns a template's tokens with wildcards for its columns, as PartitionFilters describes. at is the
// index of the token {partition:N}, and partitions its N. fault is what is wrong with the template, or "".
func filterTokens(template string) (tokens []string, at, partitions int, fault string) {
	for token := range strings.SplitSeq(template, ".") {
		parts, malformed := parseToken(token)
		if malformed != "" {
			return nil, 0, 0, malformed
		}
		afterPartition := partitions > 0
		switch {
		case !strings.Contains(token, "{"): // a constant
			tokens = append(tokens, token)
		case afterPartition:
			return append(tokens, ">"), at, partitions, ""
		case len(parts) == 1 && parts[0].partitions > 0: // {partition:N}
			at = len(tokens)
			partitions = parts[0].partitions
			tokens = append(tokens, token)
		case strings.Contains(token, "{"+ColumnTopic+"}"):
			return nil, 0, 0, "a topic can have several tokens, so the partition must come before it"
		default:
			tokens = append(tokens, "*")
		}
	}
	if partitions == 0 {
		return nil, 0, 0, "none of its tokens is a partition like {partition:16}"
	}
	return tokens, at, partitions, ""
}

// parseToken returns the parts of one token of a template, and what is wrong with it, or "".
func parseToken(token string) (parts []templatePart, fault string) {
	parts, ok := parseParts(token)
	if !ok || len(parts) == 0 {
		return nil, "it has an empty token or an unmatched brace"
	}
	fault = readPartitions(parts)
	return parts, fault
}
