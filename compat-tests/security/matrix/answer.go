package main

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
)

// What an answer keeps of a response, by kmsg's field names. Other lists of structures are rendered recursively.
var (
	// The value is kept.
	exactFields = strings.Fields(`Topic Partition Group GroupID Key TransactionalID ResourceType ResourceName User
		ResourcePatternType Principal Operation PermissionType Mechanism Iterations Type Name Value`)
	// It is kept only whether the field reveals something: a number that is not -1, or a list that is not empty.
	presenceFields = strings.Fields(`Configs RecordBatches Members NodeID Offset HighWatermark BaseOffset
		EndOffset LowWatermark ProducerID ActiveProducers CurrentVoters Nodes NumPartitions ApiKeys MemberAssignment
		StartOffset Records AcquiredRecords`)
	// These depend on the product or on the size of the cluster.
	ignoredFields = strings.Fields(`SupportedFeatures FinalizedFeatures AbortedTransactions Observers Brokers`)
)

// renderer reduces a response to what authorization decides: errors, names, ids and operations.
type renderer struct {
	topicNames map[[16]byte]string
	// The encoded request. A message may repeat the names in it.
	request string
	// Kafka's internal topics are left out for principals that may see every topic.
	seesAll bool
}

func (r renderer) structure(value reflect.Value) string {
	var parts []string
	for field, content := range value.Fields() {
		part := r.field(field.Name, reflect.Indirect(content))
		if field.Name == "Host" && value.FieldByName("Principal").IsValid() {
			part = content.String()
		}
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, " ")
}

func (r renderer) field(name string, value reflect.Value) string {
	switch {
	case !value.IsValid() || slices.Contains(ignoredFields, name):
	case strings.HasSuffix(name, "ErrorCode") && value.Int() != 0:
		return fmt.Sprintf("%sE%d", strings.TrimSuffix(name, "ErrorCode"), value.Int())
	case strings.HasSuffix(name, "AuthorizedOperations") && value.Int() != math.MinInt32:
		return fmt.Sprintf("ops=%#x", value.Int())
	case name == "ErrorMessage":
		return r.revealed(value.String())
	case name == "TopicID" && !value.IsZero():
		return "#" + r.topicNames[value.Interface().([16]byte)]
	case name == "OldStyleOffsets" && value.Len() > 0:
		return fmt.Sprintf("offsets=%v", value.Interface())
	case name == "Assignment":
		return r.structure(value)
	case name == "NextCursor":
		return "next(" + r.structure(value) + ")"
	case name == "SupportedMechanisms" && value.Len() > 0:
		return fmt.Sprint(slices.Sorted(slices.Values(value.Interface().([]string))))
	case slices.Contains(exactFields, name):
		return fmt.Sprint(value.Interface())
	case slices.Contains(presenceFields, name):
		if value.CanInt() && value.Int() >= 0 || value.Kind() == reflect.Slice && value.Len() > 0 {
			return "+" + name
		}
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct:
		return r.list(value)
	}
	return ""
}

func (r renderer) list(value reflect.Value) string {
	var items []string
	for _, element := range value.Seq2() {
		item := r.structure(element)
		internal := r.seesAll && (strings.HasPrefix(item, "__consumer_") || strings.HasPrefix(item, "__transaction_"))
		if !internal && !strings.HasPrefix(item, userPrefix) {
			items = append(items, cmp.Or(item, "ok"))
		}
	}
	if len(items) == 0 {
		return ""
	}
	slices.Sort(items)
	return "[" + strings.Join(items, ", ") + "]"
}

// revealed returns the topics that an error message names although the request does not.
func (r renderer) revealed(message string) string {
	var names []string
	for _, name := range r.topicNames {
		if strings.Contains(message, name) && !strings.Contains(r.request, name) {
			names = append(names, "message:"+name)
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}
