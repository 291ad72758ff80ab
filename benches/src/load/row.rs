//! The requests of `traffic`, and the encodings that they ask for.

use clap::ValueEnum;

use super::client::Client;
use super::protobuf::MEDIA_TYPE;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const METADATA: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Row {
    /// POST of a Pod, with a protobuf response. It needs a new --namespace.
    CreatePod,
    /// Strategic merge patch of a Pod's status.
    PatchStatus,
    /// The same, while 10 clients watch all Pods in protobuf.
    PatchStatusWatched,
    /// The same, while 100 clients each watch the Pods of one node.
    PatchStatusWatchedByNode,
    /// GET and PUT of a Pod in protobuf, counted as one request.
    UpdatePod,
    /// PUT of a Lease in protobuf.
    RenewLease,
    /// GET of a Lease in protobuf.
    GetLease,
    /// Server-side apply that creates a Deployment. It needs a new --namespace.
    ApplyNewDeployment,
    /// Server-side apply that changes a Deployment's images.
    ApplyChangedDeployment,
    /// Server-side apply that changes nothing.
    ApplyUnchangedDeployment,
    /// Server-side apply that creates a custom resource. It needs a new --namespace.
    ApplyNewCustom,
    /// Server-side apply that changes each of a custom resource's 20 list items.
    ApplyChangedCustom,
    /// TokenRequest for a ServiceAccount.
    RequestToken,
    /// POST of a Service, which allocates a cluster IP.
    CreateService,
    /// POST of an Event in protobuf.
    CreateEvent,
    /// SubjectAccessReview in protobuf, as a kubelet sends it for a request to its metrics.
    ReviewAccess,
    /// The five requests by which Helm replaces the oldest revision of a release of --size, counted as one.
    HelmUpgrade,
    /// LIST of the 100 Secrets of 20 Helm releases of --size, in protobuf with gzip.
    HelmList,
    /// GET of a Pod in protobuf.
    GetPod,
    /// LIST of 2,000 Pods in protobuf.
    List,
    /// The same with gzip.
    ListGzip,
    /// The same in JSON with gzip.
    ListJsonGzip,
    /// The same as a table with gzip, as `kubectl get` asks for it.
    ListTable,
    /// The metadata of the same Pods in protobuf, as the garbage collector asks for it.
    ListMetadata,
    /// LIST of the 10 Pods with one label.
    ListByLabel,
    /// LIST of the 20 Pods of one node.
    ListByNode,
    /// LIST of 1,000 custom resources.
    ListCustom,
    /// The same in the version that is not stored.
    ListCustomConverted,
    /// A watch of the 20 Pods of one node in protobuf, until its initial events end.
    InformerByNode,
    /// A watch of 6,000 Pods in protobuf, until its initial events end. No other row reads these Pods.
    Informer,
    /// DELETE of a Pod without a grace period.
    DeletePod,
}

impl Row {
    /// Returns whether kubelets send this request.
    pub(super) fn is_from_node(self) -> bool {
        use Row::*;
        matches!(self, PatchStatus | PatchStatusWatched | PatchStatusWatchedByNode | RequestToken | CreateEvent)
            || matches!(self, ReviewAccess | GetPod | ListByNode | InformerByNode)
    }

    pub(super) fn with_headers(self, client: Client) -> Client {
        let client = match self {
            Row::ListGzip | Row::ListJsonGzip | Row::ListTable | Row::HelmUpgrade | Row::HelmList => {
                client.with_header("accept-encoding", "gzip")
            }
            _ => client,
        };

        match self {
            Row::ListTable => client.with_header("accept", TABLE),
            Row::ListMetadata => client.with_header("accept", METADATA),
            Row::ApplyNewDeployment
            | Row::ApplyChangedDeployment
            | Row::ApplyUnchangedDeployment
            | Row::ApplyNewCustom
            | Row::ApplyChangedCustom
            | Row::RequestToken
            | Row::CreateService
            | Row::ListJsonGzip
            | Row::ListCustom
            | Row::ListCustomConverted => client,
            _ => client.with_header("accept", MEDIA_TYPE),
        }
    }
}
