# Drives ruby-kafka as main.go drives the Go clients.
# usage: ruby client.rb admin|produce|consume BROKERS TOPIC
require "kafka"

$stdout.sync = true
verb, brokers, topic = ARGV
kafka = Kafka.new(brokers.split(","))

def retrying
  yield
rescue Kafka::Error => e
  warn e.inspect
  sleep 0.5
  retry
end

case verb
when "admin"
  kafka.create_topic(topic, num_partitions: 2, config: { "retention.ms" => "3600000" })
  puts "#{kafka.partitions_for(topic)} #{kafka.describe_topic(topic, ['retention.ms'])['retention.ms']}"
  kafka.delete_topic(topic)
when "produce"
  producer = kafka.producer
  $stdin.each_line(chomp: true) do |line|
    producer.produce(line, topic: topic)
    retrying { producer.deliver_messages }
    puts "sent #{line}"
  end
when "consume"
  consumer = kafka.consumer(group_id: topic)
  consumer.subscribe(topic)
  retrying { consumer.each_message { |message| puts "got #{message.value}" } }
end
