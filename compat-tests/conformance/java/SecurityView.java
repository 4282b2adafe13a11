package conformance;

import java.io.IOException;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CompletableFuture;

import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.metadata.DelegationTokenData;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;

/** Emulates a node's authorizer, and its caches of credentials and delegation tokens. */
record SecurityView(Node node) {

    List<AclBinding> acls(AclBindingFilter filter) {
        var stored = node.metadata.image().acls().acls().values();
        return stored.stream().map(StandardAcl::toBinding).filter(filter::matches).toList();
    }

    /** Creates ACLs with a request. Tests call the controller's authorizer, which needs no permission. */
    Object createAcls(Object context, List<AclBinding> acls) throws IOException {
        var creations = acls.stream().map(CreateAclsRequest::aclCreation).toList();
        var response = (CreateAclsResponseData) askAsRoot(new CreateAclsRequestData().setCreations(creations));
        return response.results().stream()
            .map(result -> new AclCreateResult(Errors.forCode(result.errorCode()).exception()))
            .map(CompletableFuture::completedFuture)
            .toList();
    }

    Object deleteAcls(Object context, List<AclBindingFilter> acls) throws IOException {
        var filters = acls.stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
        var response = (DeleteAclsResponseData) askAsRoot(new DeleteAclsRequestData().setFilters(filters));
        return response.filterResults().stream()
            .map(SecurityView::deletion)
            .map(CompletableFuture::completedFuture)
            .toList();
    }

    Object credentialProvider() throws ReflectiveOperationException {
        var provider = new CredentialProvider(ScramMechanism.mechanismNames(), StandIn.of(DelegationTokenCache.class, this));
        node.metadata.image().scram().mechanisms().forEach((mechanism, users) ->
            users.forEach((user, stored) -> provider.updateCredential(mechanism, user, stored.toCredential())));
        return provider;
    }

    Object tokens() {
        var stored = node.metadata.image().delegationTokens().tokens().values();
        return stored.stream().map(DelegationTokenData::tokenInformation).toList();
    }

    private static AclDeleteResult deletion(DeleteAclsResponseData.DeleteAclsFilterResult result) {
        if (result.errorCode() != 0) {
            return new AclDeleteResult(Errors.forCode(result.errorCode()).exception());
        }
        var deleted = result.matchingAcls().stream().map(DeleteAclsResponse::aclBinding);
        return new AclDeleteResult(deleted.map(AclDeleteResult.AclBindingDeleteResult::new).toList());
    }

    private ApiMessage askAsRoot(ApiMessage request) throws IOException {
        try (Socket socket = Relay.login(node.ports.get(Settings.ROOT), Settings.ROOT)) {
            return Relay.ask(socket, request);
        }
    }
}
