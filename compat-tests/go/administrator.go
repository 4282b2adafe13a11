// An admin client with franz-go. harness/clients/administrator.py describes its arguments, commands and responses.

package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func administer(topics []string, config map[string]string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(config["bootstrap.servers"], ",")...))
	must(err)
	defer client.Close()
	run := map[string]func(*kgo.Client, []string) error{"describe": describeConfigs, "revoke": revokeACLs}
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		if err := run[commands.Text()](client, topics); err != nil {
			fmt.Println(strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Println("ok")
		}
	}
}

func describeConfigs(client *kgo.Client, topics []string) error {
	request := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		resource := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
		request.Resources = append(request.Resources, resource)
	}
	response, err := request.RequestWith(context.Background(), client)
	for index := 0; err == nil && index < len(topics); index++ {
		err = kerr.ErrorForCode(response.Resources[index].ErrorCode)
	}
	return err
}

func revokeACLs(client *kgo.Client, topics []string) error {
	request := kmsg.NewPtrDeleteACLsRequest()
	request.Filters = []kmsg.DeleteACLsRequestFilter{{
		ResourceType:        kmsg.ACLResourceTypeTopic,
		ResourceName:        &topics[0],
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}}
	response, err := request.RequestWith(context.Background(), client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Results[0].ErrorCode)
}
