//! Converts requests to a tablet, and their answers, to and from the messages that earlier releases use for them. A new
//! kind of request needs nothing here.

use crate::wire::{
    AgentAnswer, AgentRequest, ForgetLost, LegacyAnswer, LegacyRequest, ReadLost,
    agent_request::What, legacy_request::What as Legacy,
};

impl LegacyRequest {
    /// Converts a request to the format of earlier releases. Returns `None` if they do not know its kind.
    pub fn of(request: &AgentRequest) -> Option<Self> {
        let (directory, what) = match request.what.clone()? {
            What::ReadLost(it) => (it.directory.clone(), Legacy::ReadLost(it)),
            What::ForgetLost(it) => (it.directory.clone(), Legacy::ForgetLost(it)),
            What::ListPrepared(it) => (String::new(), Legacy::ListPrepared(it)),
            What::EndPrepared(it) => (String::new(), Legacy::EndPrepared(it)),
            What::CheckWorkflow(it) => (String::new(), Legacy::CheckWorkflow(it)),
            What::DropSchemas(it) => (String::new(), Legacy::DropSchemas(it)),
            _ => return None,
        };
        Some(Self {
            id: request.id,
            directory,
            what: Some(what),
        })
    }
}

impl From<LegacyRequest> for AgentRequest {
    fn from(request: LegacyRequest) -> Self {
        let directory = request.directory;
        let what = request.what.map(|what| match what {
            Legacy::ReadLost(it) => What::ReadLost(ReadLost { directory, ..it }),
            Legacy::ForgetLost(it) => What::ForgetLost(ForgetLost { directory, ..it }),
            Legacy::ListPrepared(it) => What::ListPrepared(it),
            Legacy::EndPrepared(it) => What::EndPrepared(it),
            Legacy::CheckWorkflow(it) => What::CheckWorkflow(it),
            Legacy::DropSchemas(it) => What::DropSchemas(it),
        });
        Self {
            id: request.id,
            what,
            ..Self::default()
        }
    }
}

impl From<AgentAnswer> for LegacyAnswer {
    fn from(answer: AgentAnswer) -> Self {
        Self {
            id: answer.id,
            error: answer.error,
            content: answer.content,
            total_bytes: answer.total_bytes,
            prepared: answer.prepared,
            workflow_check: answer.workflow_check,
            dropped_schemas: answer.dropped_schemas,
        }
    }
}

impl From<LegacyAnswer> for AgentAnswer {
    fn from(answer: LegacyAnswer) -> Self {
        Self {
            id: answer.id,
            error: answer.error,
            content: answer.content,
            total_bytes: answer.total_bytes,
            prepared: answer.prepared,
            workflow_check: answer.workflow_check,
            dropped_schemas: answer.dropped_schemas,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::wire::CoordinatorMessage;

    #[test]
    fn legacy_requests_are_decoded_and_encoded_again_in_the_same_format() {
        // Encode a request of each kind by hand, with id 7, the directory "d" and an empty body.
        for kind in 3..=8 {
            let bytes = [0x22, 7, 0x08, 7, 0x12, 1, b'd', (kind << 3) | 2, 0];
            let message = CoordinatorMessage::decode(&bytes[..]).unwrap();
            let request = AgentRequest::from(message.legacy_request.unwrap());
            let sent = LegacyRequest::of(&request).unwrap();
            let start: &[u8] = match &request.what {
                Some(What::ReadLost(_) | What::ForgetLost(_)) => &bytes[2..8],
                _ => &[0x08, 7, (kind << 3) | 2],
            };
            assert!(sent.encode_to_vec().starts_with(start), "{sent:?}");
            assert_eq!(AgentRequest::from(sent), request);
        }
    }

    #[test]
    fn converting_a_legacy_answer_keeps_all_its_fields() {
        let answer = LegacyAnswer {
            id: 7,
            error: Some("no".to_owned()),
            content: vec![1],
            total_bytes: 2,
            prepared: vec![Default::default()],
            workflow_check: Some(Default::default()),
            dropped_schemas: Some(Default::default()),
        };
        let converted = AgentAnswer::from(answer.clone());
        assert_eq!(LegacyAnswer::from(converted), answer);
    }
}
