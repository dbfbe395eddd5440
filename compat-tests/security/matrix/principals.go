package main

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const userPrefix = "matrix-user-"

// These labels do not stand for a SCRAM user.
const (
	superuser = "super"    // User:ANONYMOUS on the plaintext listener
	plaintext = "plain"    // a new connection to the plaintext listener
	stranger  = "stranger" // a new connection to the SASL listener, without a login
)

var (
	operations = strings.Fields(`Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs
		IdempotentWrite`)
	everything    = strings.Fields("All:topic:* All:group:* All:txn:* All:cluster")
	resourceTypes = map[string]kmsg.ACLResourceType{
		"topic":   kmsg.ACLResourceTypeTopic,
		"group":   kmsg.ACLResourceTypeGroup,
		"txn":     kmsg.ACLResourceTypeTransactionalId,
		"cluster": kmsg.ACLResourceTypeCluster,
	}
)

// principal has rights of the form `[!]Operation:type[:name][@host]`.
type principal struct {
	label  string
	rights []string
}

// identity is equal for principals that can share a user.
func (p principal) identity() string {
	return strings.Join(slices.Sorted(slices.Values(p.rights)), " ")
}

// principalsFor returns a principal with exactly the needed rights, and those that lack one of them in some way.
func principalsFor(needed []string) []principal {
	all := []principal{{label: superuser}, {label: "none"}, {"exact", needed}}
	for i, right := range needed {
		rest := slices.Delete(slices.Clone(needed), i, i+1)
		operation, resource, _ := strings.Cut(right, ":")
		if len(rest) > 0 {
			all = append(all, principal{"without:" + right, rest})
		}
		if operation != "Describe" {
			all = append(all, principal{"describe:" + right, append(slices.Clone(rest), "Describe:"+resource)})
		}
		others := slices.Clone(rest)
		for _, other := range operations {
			if other != operation {
				others = append(others, other+":"+resource)
			}
		}
		denied := append(slices.Clone(everything), "!"+right)
		all = append(all, principal{"others:" + right, others}, principal{"deny:" + right, denied})
	}
	return all
}

func aclFor(user, right string) kmsg.CreateACLsRequestCreation {
	right, denied := strings.CutPrefix(right, "!")
	right, host, _ := strings.Cut(right, "@")
	operation, resource, _ := strings.Cut(right, ":")
	kind, name, _ := strings.Cut(resource, ":")
	acl := kmsg.CreateACLsRequestCreation{
		ResourceType:        resourceTypes[kind],
		ResourceName:        cmp.Or(name, "kafka-cluster"),
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal:           "User:" + user,
		Host:                cmp.Or(host, "*"),
		Operation:           must(kmsg.ParseACLOperation(operation)),
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}
	if denied {
		acl.PermissionType = kmsg.ACLPermissionTypeDeny
	}
	if prefix := strings.TrimRight(name, "$*"); prefix != name && prefix != "" {
		acl.ResourceName, acl.ResourcePatternType = prefix, kmsg.ACLResourcePatternTypePrefixed
	}
	return acl
}
