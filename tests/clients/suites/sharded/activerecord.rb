# ActiveRecord, as a small application in Rails uses it. VT_PREPARED=1 prepares what can be prepared.
$stdout.sync = true
require "active_record"

# What a step yields is what it saw; an error is, too.
def step(name)
  puts "== #{name}"
  yield ->(*seen) { puts seen.map(&:inspect).join(" ") }
rescue StandardError => e
  puts "#{e.class}: #{e.message.lines.first.strip}"
  warn e.full_message
end

ActiveRecord::Base.establish_connection(
  adapter: "mysql2", encoding: "utf8mb4", host: ENV["VT_HOST"], port: ENV["VT_PORT"], username: ENV["VT_USER"], password: ENV["VT_PASSWORD"],
  database: ENV["VT_DATABASE"], prepared_statements: ENV["VT_PREPARED"] == "1"
)
ActiveRecord::Base.default_timezone = :utc
ActiveRecord::Migration.verbose = false
DAY = Time.utc(2026, 1, 31, 12)

class CreateBlog < ActiveRecord::Migration[6.1]
  def change
    create_table :users do |t|
      t.string :name, null: false, limit: 100
      t.integer :posts_count, null: false, default: 0
      t.timestamps
      t.index :name
    end
    create_table :posts do |t|
      t.references :user, null: false, foreign_key: true
      t.string :title, null: false
      t.text :body
      t.boolean :published, null: false, default: false
      t.decimal :score, precision: 8, scale: 2
      t.timestamps
    end
    create_table :comments do |t|
      t.references :post, null: false
      t.references :user, null: false
      t.string :text
      t.integer :lock_version, null: false, default: 0
      t.timestamps
    end
  end
end

class AddSlug < ActiveRecord::Migration[6.1]
  def change
    add_column :posts, :slug, :string, limit: 50
    add_index :posts, %i[user_id slug], unique: true
    change_column_default :posts, :published, from: false, to: true
    rename_column :comments, :text, :words
  end
end

class User < ActiveRecord::Base
  has_many :posts, dependent: :destroy
  has_many :comments
  validates :name, presence: true, uniqueness: true
end

class Post < ActiveRecord::Base
  belongs_to :user, counter_cache: true, touch: true
  has_many :comments, dependent: :delete_all
  has_many :commenters, -> { distinct }, through: :comments, source: :user
  scope :published, -> { where(published: true) }
end

class Comment < ActiveRecord::Base
  belongs_to :post, touch: true
  belongs_to :user
end

step "migrate" do |see|
  connection = ActiveRecord::Base.connection
  ActiveRecord::SchemaMigration.create_table
  ActiveRecord::InternalMetadata.create_table
  [[1, CreateBlog], [2, AddSlug]].each do |version, migration|
    connection.get_advisory_lock(version)
    migration.migrate(:up)
    ActiveRecord::SchemaMigration.create!(version: version.to_s)
    connection.release_advisory_lock(version)
  end
  ActiveRecord::InternalMetadata[:environment] = "test"
  see[connection.tables.sort, ActiveRecord::SchemaMigration.all_versions, ActiveRecord::InternalMetadata[:environment]]
end

step "schema" do |see|
  connection = ActiveRecord::Base.connection
  %w[users posts comments].each do |table|
    connection.columns(table).each { |it| see[it.name, it.sql_type, it.null, it.default, it.collation, it.auto_increment?] }
    connection.indexes(table).each { |it| see[it.name, it.columns, it.unique] }
    see[connection.primary_key(table), connection.foreign_keys(table).map(&:to_h), connection.table_options(table)]
  end
  see[connection.table_exists?("users"), connection.table_exists?("nothing"), connection.current_database == ENV["VT_DATABASE"]]
end

step "create" do |see|
  %w[Ann Ben Cid Dot Eve].each_with_index do |name, at|
    user = User.create!(name: name, created_at: DAY + at.days, updated_at: DAY)
    at.times { |n| user.posts.create!(title: "#{name} #{n}", slug: "s#{n}", score: at * 1.5 + n, published: n.even?, created_at: DAY + (at + n).days) }
  end
  users = User.order(:name).to_a
  Post.order(:title).each_with_index { |post, at| (at % 4).times { |n| post.comments.create!(user: users[(at + n) % 5], words: "#{at} #{n}") } }
  see[User.count, Post.count, Comment.count, User.order(:name).pluck(:name, :posts_count)]
  see[User.new(name: "Ann").valid?, User.create(name: "").errors.full_messages]
end

step "find" do |see|
  ann = User.find_by(name: "Ann")
  see[User.find(ann.id).name, User.find_by(name: "Nobody"), User.exists?(name: "Ben"), User.exists?(0), User.where(name: "Ann").any?]
  see[User.order(:name).first.name, User.order(:name).last.name, User.order(:name).second.name, User.limit(2).offset(1).order(:name).pluck(:name)]
  see[User.find([ann.id, ann.id + 1]).map(&:name)]
  User.find(0)
end

step "relations" do |see|
  see[Post.joins(:user).where(users: { name: %w[Dot Eve] }).order(:title).pluck("users.name", :title)]
  see[User.left_joins(:posts).where(posts: { id: nil }).pluck(:name)]
  see[Post.includes(:user, comments: :user).order(:title).map { |it| [it.title, it.user.name, it.comments.map { |c| c.user.name }.sort] }]
  see[Post.eager_load(:comments).where("comments.words LIKE ?", "%1").order("posts.title").limit(3).map { |it| [it.title, it.comments.map(&:words)] }]
  see[Post.find_by(title: "Eve 2").commenters.order(:name).pluck(:name)]
  see[User.where(id: Comment.select(:user_id)).order(:name).pluck(:name)]
end

step "calculations" do |see|
  see[Post.sum(:score), Post.average(:score), Post.minimum(:created_at), Post.maximum(:title), Post.distinct.count(:user_id)]
  see[Post.joins(:user).group("users.name").order("users.name").count, Post.group(:published).sum(:score)]
  see[Post.group(:user_id).having("COUNT(*) > 2").count.values.sort, Comment.joins(post: :user).group("users.name").order("count_all DESC, users.name").limit(2).count]
  see[User.joins(:comments).group(:id).order(:name).select("users.*, COUNT(comments.id) AS number").map { |it| [it.name, it.number] }]
  see[User.joins(posts: :comments).group("users.id").order("users.name").select("users.*, COUNT(*) AS number").map { |it| [it.name, it.number] }]
end

step "batches" do |see|
  see[Post.in_batches(of: 3).map(&:count), Post.find_each(batch_size: 4).map(&:title).sort]
end

step "updates" do |see|
  post = Post.find_by(title: "Eve 1")
  post.update!(title: "New", body: "ä" * 100)
  see[Post.find(post.id).body.size, post.saved_changes.keys.sort, post.touch, post.increment!(:score, 2).score, post.toggle!(:published)]
  see[Post.where(published: false).update_all("score = score + 1"), Post.published.update_all(score: 1), Post.order(:title).pluck(:title, :score)]
  see[User.update_counters(User.find_by(name: "Ann").id, posts_count: 5), User.find_by(name: "Ann").posts_count]
  one, same = [1, 2].map { Comment.find_by(words: "1 0") }
  one.update!(words: "first")
  same.update!(words: "second")
end

step "another parent" do |see|
  ben, eve = User.find_by(name: "Ben"), User.find_by(name: "Eve")
  post = ben.posts.first
  post.update!(user: eve, slug: "moved")
  see[ben.posts.reload.map(&:title), eve.posts.reload.map(&:title).sort, ben.reload.posts_count, eve.reload.posts_count, post.reload.comments.count]
end

step "bulk" do |see|
  now = { created_at: DAY, updated_at: DAY }
  see[User.insert_all([{ name: "Fay", **now }, { name: "Guy", **now }]).class, User.order(:name).pluck(:name)]
  fay = User.find_by(name: "Fay")
  User.upsert_all([{ id: fay.id, name: "Faye", **now }, { id: fay.id + 1000, name: "Hal", **now }])
  see[User.order(:name).pluck(:name)]
  see[User.create_or_find_by(name: "Ida").name, User.find_or_create_by!(name: "Ida").name, User.where(name: "Ida").count]
end

step "transactions" do |see|
  User.transaction do
    User.create!(name: "Outer")
    User.transaction(requires_new: true) do
      User.create!(name: "Inner")
      raise ActiveRecord::Rollback
    end
    see[User.where(name: %w[Outer Inner]).pluck(:name)]
    user = User.lock.find_by(name: "Ann")
    user.with_lock { user.update!(posts_count: 0) }
    see[User.lock("FOR UPDATE SKIP LOCKED").order(:name).limit(2).pluck(:name)]
  end
  User.transaction do
    User.delete_all
    raise ActiveRecord::Rollback
  end
  see[User.count]
  User.transaction(isolation: :read_committed) { see[User.where(name: "Outer").count] }
end

step "errors" do |see|
  post = Post.first
  tries = [
    -> { Post.insert!({ user_id: post.user_id, title: "x", slug: post.slug, created_at: DAY, updated_at: DAY }) },
    -> { User.insert!({ name: nil, created_at: DAY, updated_at: DAY }) },
    -> { User.create!(name: "x" * 101) },
    -> { User.where("nothing = 1").to_a }
  ]
  tries.each do |try|
    try.call
    see["no error"]
  rescue ActiveRecord::StatementInvalid => e
    see[e.class]
  end
end

step "deletes" do |see|
  User.find_by(name: "Dot").destroy!
  see[User.count, Post.count, Comment.count, Post.where(published: true).delete_all, Comment.where.not(post_id: Post.select(:id)).delete_all]
  see[Post.order(:title).limit(1).delete_all, Post.order(:title).pluck(:title)]
end

step "explain and dump" do |see|
  see[User.where(name: "Ann").explain.lines.first]
  require "active_record/schema_dumper"
  ActiveRecord::SchemaDumper.dump(ActiveRecord::Base.connection, $stdout)
end

step "roll back" do |see|
  [AddSlug, CreateBlog].each { |it| it.migrate(:down) }
  see[ActiveRecord::Base.connection.tables.sort]
end
