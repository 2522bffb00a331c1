//! Encodes the command batches that a leader proposes for the maintenance of its shard.

use crate::generated::command::eraft::command as fbs;

#[derive(Default)]
pub(super) struct CommandBatchWriter {
    commands: Vec<fbs::CommandHeader>,
    data: Vec<u8>,
}

impl CommandBatchWriter {
    pub fn len(&self) -> usize {
        self.commands.len()
    }

    pub fn data_bytes(&self) -> usize {
        self.data.len()
    }

    pub fn push(&mut self, kind: u8, key: &[u8], value: &[u8]) {
        let mut header = fbs::CommandHeader::default();
        header.set_kind(kind);
        header.set_key_length(key.len() as u32);
        header.set_value_length(value.len() as u32);
        self.commands.push(header);
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    /// Appends nothing if there are no commands.
    pub fn finish(&self, out: &mut Vec<u8>) {
        if self.commands.is_empty() {
            return;
        }
        let mut builder = flatbuffers::FlatBufferBuilder::new();
        let fields = fbs::CommandBatchArgs {
            commands: Some(builder.create_vector(&self.commands)),
            data: Some(builder.create_vector(&self.data)),
            ..Default::default()
        };
        let batch = fbs::CommandBatch::create(&mut builder, &fields);
        builder.finish_minimal(batch);
        out.extend_from_slice(builder.finished_data());
    }
}
